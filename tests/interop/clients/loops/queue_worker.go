// Works through a queue with franz-go. Arguments and output are those of java/QueueWorker.java.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					failed.Store(true)
				}
			}
		}))
	if err != nil {
		panic(err)
	}
	for {
		records := client.PollFetches(context.Background()).Records()
		failed.Store(false)
		for _, record := range records {
			fmt.Println("got", record.Partition, record.Offset, record.DeliveryCount())
			record.Ack(kgo.AckAccept)
		}
		if client.FlushAcks(context.Background()) == nil && !failed.Load() {
			for _, record := range records {
				fmt.Println("done", record.Partition, record.Offset)
			}
		}
	}
}
