// Turns each order into an invoice with franz-go, and commits once the invoices are stored.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.DefaultProduceTopic("invoices"),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.CloseAllowingRebalance()
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for {
		fetches := client.PollFetches(running)
		if running.Err() != nil {
			return
		}
		if err := fetches.Err(); err != nil {
			log.Fatalf("the orders cannot be read: %v", err)
		}
		bill(client, fetches.Records())
		client.AllowRebalance()
	}
}

func bill(client *kgo.Client, orders []*kgo.Record) {
	var invoices []*kgo.Record
	for _, record := range orders {
		var order struct{ ID string }
		if json.Unmarshal(record.Value, &order) == nil && order.ID != "" {
			invoice := []byte("invoice for " + order.ID)
			invoices = append(invoices, kgo.KeySliceRecord(record.Key, invoice))
		}
	}
	if err := client.ProduceSync(context.Background(), invoices...).FirstErr(); err != nil {
		log.Fatalf("an invoice was not stored: %v", err)
	}
	if err := client.CommitRecords(context.Background(), orders...); err != nil {
		log.Printf("the orders will come again: %v", err)
	}
}
