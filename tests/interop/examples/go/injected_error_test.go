// A producer retries one kind of error, and reports another to its application.
//
// With heliograph on the PATH: go test
package example

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestProducerRetriesOnlyRetriableErrors(t *testing.T) {
	dev := start(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(dev.Bootstrap, ",")...),
		kgo.DefaultProduceTopic("orders"), kgo.MetadataMinAge(100*time.Millisecond))
	must(t, err)
	defer client.Close()

	dev.chaos(t, `{"command": "inject", "name": "few", "api": "Produce", "count": 2,
		"effect": {"error": "NOT_ENOUGH_REPLICAS"}}`)
	must(t, client.ProduceSync(t.Context(), kgo.StringRecord("retried")).FirstErr())
	dev.chaos(t, `{"command": "await-rule", "rule": "few"}`)

	dev.chaos(t, `{"command": "inject", "api": "Produce", "effect": {"error": "INVALID_RECORD"}}`)
	err = client.ProduceSync(t.Context(), kgo.StringRecord("refused")).FirstErr()
	if !errors.Is(err, kerr.InvalidRecord) {
		t.Fatalf("got %v, want INVALID_RECORD", err)
	}
}

type cluster struct{ Bootstrap, HTTP string }

func start(t *testing.T) (dev cluster) {
	ready := filepath.Join(t.TempDir(), "ready.json")
	process := exec.Command("heliograph", "dev", "--port", "0", "--topic", "orders:1",
		"--ready-file", ready, "--until-stdin-closes")
	process.Stderr = os.Stderr
	stdin, err := process.StdinPipe()
	must(t, err)
	must(t, process.Start())
	t.Cleanup(func() { must(t, errors.Join(stdin.Close(), process.Wait())) })
	for range 6000 {
		if text, err := os.ReadFile(ready); err == nil {
			must(t, json.Unmarshal(text, &dev))
			return dev
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("heliograph did not start")
	return dev
}

func (dev cluster) chaos(t *testing.T, command string) {
	t.Helper()
	reply, err := http.Post(dev.HTTP+"/api/chaos", "application/json", strings.NewReader(command))
	must(t, err)
	defer reply.Body.Close()
	if body, _ := io.ReadAll(reply.Body); reply.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", reply.Status, body)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
