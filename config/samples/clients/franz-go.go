// For producers and consumers of franz-go, so that they follow a failover quickly even if their
// brokers freeze. Pass failoverOptions() to each kgo.NewClient. See `heliograph guide clients`.
package main

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Keep this above your slowest normal request.
const brokerTimeout = 2 * time.Second

func failoverOptions() []kgo.Opt {
	return []kgo.Opt{
		// Give up on a broker that does not respond, or does not accept the connection.
		kgo.RequestTimeoutOverhead(brokerTimeout),
		kgo.DialTimeout(brokerTimeout),

		// Writes and fetches wait this much longer.
		kgo.ProduceRequestTimeout(3 * time.Second),
		kgo.FetchMaxWait(500 * time.Millisecond),

		// Try again soon, however long the outage has lasted.
		kgo.MetadataMinAge(time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),

		kgo.WithHooks(&refreshOnTimeout{}),
	}
}

// The client's own metadata request tries each known broker before a seed broker, and queues
// behind the pending writes at each. This hook tries the next one whenever a connection times out.
type refreshOnTimeout struct{ client *kgo.Client }

func (h *refreshOnTimeout) OnNewClient(client *kgo.Client) { h.client = client }

func (h *refreshOnTimeout) OnBrokerConnect(
	_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error,
) {
	var failure net.Error
	if errors.As(err, &failure) && failure.Timeout() {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), brokerTimeout)
			defer cancel()
			h.client.Request(ctx, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
		}()
	}
}
