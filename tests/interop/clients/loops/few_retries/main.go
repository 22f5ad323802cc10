// Writes numbered records to the topic that its input names, with sarama or kafka-go, which give
// up after a few retries. The first arguments are the library, and its retries or "default".
// harness/clients/steady_producers.py describes the others, the input and the output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

const partitions = 3

type sender func(topic string, partition int, key string)

var pending sync.WaitGroup

func main() {
	library, brokers, name := os.Args[1], strings.Split(os.Args[3], ","), os.Args[4]
	retries, _ := strconv.Atoi(os.Args[2])
	var send sender
	if library == "kafka-go" {
		send = withKafkaGo(brokers, retries)
	} else {
		send = withSarama(brokers, retries, library == "sarama-idempotent")
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		topic, sent, ended := input.Text(), 0, make(chan bool, 1)
		go func() { ended <- input.Scan() }()
		for ; len(ended) == 0; sent++ {
			pending.Add(1)
			send(topic, sent%partitions, fmt.Sprintf("%s/%d", name, sent))
			time.Sleep(20 * time.Millisecond)
		}
		<-ended
		pending.Wait()
		fmt.Println(topic, "flushed", sent)
	}
}

func withSarama(brokers []string, retries int, isIdempotent bool) sender {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	if isIdempotent {
		config.Producer.Idempotent, config.Net.MaxOpenRequests = true, 1
	}
	if retries > 0 {
		config.Producer.Retry.Max = retries
	}
	producer, err := sarama.NewAsyncProducer(brokers, config)
	if err != nil {
		panic(err)
	}
	go func() {
		for {
			select {
			case it := <-producer.Successes():
				report(it.Topic, it.Key, int(it.Partition), it.Offset, nil)
			case it := <-producer.Errors():
				report(it.Msg.Topic, it.Msg.Key, -1, -1, it.Err)
			}
		}
	}()
	return func(topic string, partition int, key string) {
		producer.Input() <- &sarama.ProducerMessage{
			Topic: topic, Partition: int32(partition), Key: sarama.StringEncoder(key)}
	}
}

func withKafkaGo(brokers []string, attempts int) sender {
	writer := &kafka.Writer{
		Addr:         kafka.TCP(brokers...),
		RequiredAcks: kafka.RequireAll,
		MaxAttempts:  attempts,
		Async:        true,
		Balancer:     kafka.BalancerFunc(func(it kafka.Message, _ ...int) int { return it.Partition }),
		Completion: func(messages []kafka.Message, err error) {
			for _, it := range messages {
				report(it.Topic, string(it.Key), it.Partition, it.Offset, err)
			}
		},
	}
	return func(topic string, partition int, key string) {
		message := kafka.Message{Topic: topic, Partition: partition, Key: []byte(key)}
		if err := writer.WriteMessages(context.Background(), message); err != nil {
			report(topic, key, -1, -1, err)
		}
	}
}

func report(topic string, key any, partition int, offset int64, err error) {
	if err == nil {
		fmt.Println(topic, "acknowledged", key, partition, offset)
	} else {
		fmt.Println(topic, "failed", key, err)
	}
	pending.Done()
}
