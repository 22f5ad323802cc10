// Turns each order into an invoice with sarama, and marks it once the write has returned.
// The argument is "default", "cured", or "latest", which keeps the default for a new partition.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

type billing struct{ invoices sarama.SyncProducer }

func (billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (b billing) ConsumeClaim(
	session sarama.ConsumerGroupSession, orders sarama.ConsumerGroupClaim,
) error {
	for order := range orders.Messages() {
		invoice := sarama.ProducerMessage{
			Topic: "invoices",
			Key:   sarama.ByteEncoder(order.Key),
			Value: sarama.ByteEncoder(order.Value),
		}
		if _, _, err := b.invoices.SendMessage(&invoice); err != nil {
			log.Fatalf("an invoice was not stored: %v", err)
		}
		session.MarkMessage(order, "")
	}
	return nil
}

func main() {
	brokers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	if os.Args[1] == "cured" {
		config.Producer.RequiredAcks = sarama.WaitForAll
	}
	if os.Args[1] != "latest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	invoices, err := sarama.NewSyncProducer(brokers, config)
	if err != nil {
		log.Fatal(err)
	}
	group, err := sarama.NewConsumerGroup(brokers, "billing", config)
	for err == nil {
		err = group.Consume(context.Background(), []string{"orders"}, billing{invoices})
	}
	log.Fatalf("the orders cannot be read: %v", err)
}
