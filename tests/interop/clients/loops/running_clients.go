// Runs a producer and a consumer of each group protocol until it is killed, with franz-go.
// harness/clients/running_clients.py describes its arguments and its output, and compiles it
// together with config/samples/clients/franz-go.go.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const partitions = 3

func main() {
	name := os.Args[2]
	go consume(name, "classic")
	go consume(name, "consumer", kgo.ServerSideBalancer())
	producer := newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for number := int32(0); ; number++ {
		key := fmt.Sprint(number)
		report("producer", "sent", key)
		record := &kgo.Record{Topic: name, Partition: number % partitions, Key: []byte(key)}
		producer.Produce(context.Background(), record, func(stored *kgo.Record, err error) {
			if err == nil {
				report("producer", "acknowledged", key, stored.Offset)
			} else {
				report("producer", "failed", key, err)
			}
		})
		time.Sleep(200 * time.Millisecond)
	}
}

func consume(name, protocol string, options ...kgo.Opt) {
	consumer := newClient(append(options, kgo.ConsumerGroup(name+"-"+protocol),
		kgo.ConsumeTopics("current", "lagging"), kgo.AutoCommitInterval(time.Second))...)
	for {
		fetches := consumer.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { report(protocol, "warned", err) })
		fetches.EachRecord(func(read *kgo.Record) { report(protocol, "read", string(read.Key)) })
	}
}

func newClient(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))
	if len(os.Args) > 3 {
		options = append(options, failoverOptions()...)
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		panic(err)
	}
	return client
}

func report(words ...any) {
	fmt.Print(time.Now().UnixMilli(), " ", fmt.Sprintln(words...))
}
