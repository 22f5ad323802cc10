// java/TrialMember.java with franz-go: trial_member BOOTSTRAP GROUP TOPIC GROUP_PROTOCOL VARIANT
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	topic := os.Args[3]
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumerGroup(os.Args[2]), kgo.DisableAutoCommit()}
	if os.Args[4] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	switch os.Args[5] {
	case "static":
		options = append(options, kgo.InstanceID("instance"))
	case "pattern":
		topic = "^" + topic + ".*"
		options = append(options, kgo.ConsumeRegex(), kgo.MetadataMaxAge(5*time.Second))
	}
	client, err := kgo.NewClient(append(options, kgo.ConsumeTopics(topic))...)
	if err != nil {
		log.Fatal(err)
	}

	for count := 0; ; {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("failed:", err) })
		if fetches.NumRecords() == 0 {
			continue
		}
		count += fetches.NumRecords()
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("read", record.Offset) })
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			fmt.Println("failed:", err)
		} else {
			fmt.Println("committed after", count, "records")
		}
	}
}
