// auto_commit.py with sarama or kafka-go: auto_commit LIBRARY BOOTSTRAP GROUP TOPIC
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

func main() {
	running, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	consume := withSarama
	if os.Args[1] == "kafka-go" {
		consume = withKafkaGo
	}

	err := consume(running, strings.Split(os.Args[2], ","), os.Args[3], os.Args[4])
	if running.Err() == nil {
		log.Fatal(err)
	}
}

// Without an interval, each read returns the error of its commit after three attempts.
func withKafkaGo(running context.Context, brokers []string, group, topic string) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: brokers, GroupID: group, Topic: topic, CommitInterval: time.Second,
		MaxWait: time.Second,
	})
	defer reader.Close()

	for {
		record, err := reader.ReadMessage(running)
		// It reports every third join that fails, whatever the error, and then tries again.
		if errors.Is(err, kafka.GroupLoadInProgress) {
			continue
		}
		if err != nil {
			return err
		}
		fmt.Println("read", record.Offset)
	}
}

func withSarama(running context.Context, brokers []string, group, topic string) error {
	consumer, err := sarama.NewConsumerGroup(brokers, group, sarama.NewConfig())
	if err != nil {
		return err
	}
	defer consumer.Close()

	for err == nil && running.Err() == nil {
		err = consumer.Consume(running, []string{topic}, printer{})
	}
	return err
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
) error {
	for record := range claim.Messages() {
		fmt.Println("read", record.Offset)
		session.MarkMessage(record, "")
	}
	return nil
}
