package heliograph

import (
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
)

// PairMirror is the name of a pair's mirror. This interrupts it:
//
//	pair.Destination.Chaos.Cut(t, heliograph.Mirror(heliograph.PairMirror), heliograph.Source)
const PairMirror = "standby"

// MirroredPair is a Source cluster, and a Destination that mirrors all its topics, also later ones.
type MirroredPair struct {
	Source, Destination *Cluster

	hasFailedOver atomic.Bool
}

// StartPair is [Start] for a pair. The topics, the records of File and the schema registry are
// the source's. The other options apply to both clusters.
func StartPair(t testing.TB, options Options) *MirroredPair {
	t.Helper()
	pair, err := NewPair(options)
	must(t, err)
	pair.Source.stopAfter(t, "source")
	pair.Destination.stopAfter(t, "destination")
	return pair
}

// NewPair starts a pair that belongs to no test. End it with [MirroredPair.Stop].
func NewPair(options Options) (*MirroredPair, error) {
	source, err := NewCluster(options)
	if err != nil {
		return nil, err
	}
	options.Topics = nil
	options.Args = append(append([]string{"--without-contents"}, options.Args...), "--port=0")
	destination, err := NewCluster(options)
	if err != nil {
		return nil, errors.Join(err, source.Stop())
	}
	pair := &MirroredPair{Source: source, Destination: destination}
	if err := pair.connect(); err != nil {
		return nil, errors.Join(err, pair.Stop())
	}
	return pair, nil
}

// CatchUp waits until the destination has the topics and records that the source has now.
func (p *MirroredPair) CatchUp(t testing.TB) {
	t.Helper()
	must(t, p.catchUp())
}

// FailOver makes the destination's topics writable, even if the source is gone. It returns the
// report of "kafka-mirrors --stop --json".
func (p *MirroredPair) FailOver(t testing.TB) map[string]any {
	t.Helper()
	return p.failOver(t, "--wait")
}

// FailOverAfterDrain waits until the source's clients have left, and all records and offsets of
// groups are copied, and then fails over.
func (p *MirroredPair) FailOverAfterDrain(t testing.TB) map[string]any {
	t.Helper()
	return p.failOver(t, "--drain", "--deletions=apply")
}

// Stop ends both clusters and deletes their data.
func (p *MirroredPair) Stop() error { return errors.Join(p.Destination.Stop(), p.Source.Stop()) }

func (p *MirroredPair) connect() error {
	file, input := p.Source.process.ready.ClientConfig["java"], ""
	if file == "" {
		file, input = "/dev/stdin", "bootstrap.servers="+p.Source.Bootstrap
	}
	if _, err := p.run(input, "--create", "--mirror-config", file); err != nil {
		return err
	}
	return p.catchUp()
}

func (p *MirroredPair) catchUp() error {
	if p.hasFailedOver.Load() {
		return errors.New("the pair has failed over, and mirrors nothing any more")
	}
	_, err := p.run("", "--start", "--topics", ".*", "--wait")
	return err
}

func (p *MirroredPair) failOver(t testing.TB, how ...string) (report map[string]any) {
	t.Helper()
	text, err := p.run("", append(how, "--stop", "--topics", ".*", "--json")...)
	must(t, err)
	p.hasFailedOver.Store(true)
	must(t, json.Unmarshal([]byte(text), &report))
	return report
}

func (p *MirroredPair) run(input string, args ...string) (string, error) {
	return p.Destination.run(input, "kafka-mirrors", append(args, "--mirror", PairMirror)...)
}
