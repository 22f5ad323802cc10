// Writes numbered records to the topic that its input names, with franz-go.
// harness/clients/steady_producers.py describes its arguments, its input and its output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const partitions = 3

func main() {
	producer, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		panic(err)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		topic, sent, ended := input.Text(), int32(0), make(chan bool, 1)
		go func() { ended <- input.Scan() }()
		for ; len(ended) == 0; sent++ {
			key := fmt.Appendf(nil, "%s/%d", os.Args[2], sent)
			record := &kgo.Record{Topic: topic, Partition: sent % partitions, Key: key}
			producer.Produce(context.Background(), record, report)
			time.Sleep(5 * time.Millisecond)
		}
		<-ended
		if err := producer.Flush(context.Background()); err != nil {
			panic(err)
		}
		fmt.Println(topic, "flushed", sent)
	}
}

func report(record *kgo.Record, err error) {
	if key := string(record.Key); err == nil {
		fmt.Println(record.Topic, "acknowledged", key, record.Partition, record.Offset)
	} else {
		fmt.Println(record.Topic, "failed", key, err)
	}
}
