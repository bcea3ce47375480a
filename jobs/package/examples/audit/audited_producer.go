// A producer that takes part in logferry's audit. Needs franz-go.
// Usage: go run audited_producer.go BROKERS TOPIC [WINDOW_MS] < lines
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// AuditedProducer numbers the records of one topic and reports their count for each window. Goroutines may share it.
type AuditedProducer struct {
	records, counts                     *kgo.Client
	topic, server                       string
	undelivered                         atomic.Int64
	mu                                  sync.Mutex
	windowMs, start, first, next, bytes int64
	closed                              bool
}

// NewAuditedProducer takes a client for records and one for counts, which must keep the default of acks=all.
func NewAuditedProducer(records, counts *kgo.Client, topic, host string, windowMs int64) *AuditedProducer {
	p := &AuditedProducer{records: records, counts: counts, topic: topic, windowMs: windowMs, first: 1, next: 1,
		server: fmt.Sprintf("%s/%08x", host, rand.Uint32()), start: time.Now().UnixMilli() / windowMs * windowMs}
	go func() {
		for open := true; open; time.Sleep(100 * time.Millisecond) {
			p.mu.Lock()
			if open = !p.closed; open {
				p.advance()
			}
			p.mu.Unlock()
		}
	}()
	return p
}

// Send counts a record even if its delivery fails. The key and the promise may be nil. Do not call it after Close.
func (p *AuditedProducer) Send(key, value []byte, promise func(*kgo.Record, error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	record := &kgo.Record{Topic: p.topic, Key: key, Value: value, Timestamp: p.advance(), Headers: []kgo.RecordHeader{
		{Key: "logferry.server", Value: []byte(p.server)},
		{Key: "logferry.sequence", Value: strconv.AppendInt(nil, p.next, 10)},
	}}
	p.records.Produce(context.Background(), record, promise)
	p.next++
	p.bytes += int64(len(key) + len(value))
}

// Close flushes the records and sends the last count. It fails if any count was not delivered.
func (p *AuditedProducer) Close(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	err := p.records.Flush(ctx)
	p.report(p.advance(), true)
	err = errors.Join(err, p.counts.Flush(ctx))
	if n := p.undelivered.Load(); n > 0 {
		return errors.Join(err, fmt.Errorf("audit counts not delivered: %d", n))
	}
	return err
}

// advance reports each window that the clock has left, and returns the time.
func (p *AuditedProducer) advance() time.Time {
	now := time.Now()
	for current := now.UnixMilli() / p.windowMs * p.windowMs; p.start != current; {
		p.report(now, false)
		p.start = min(p.start+p.windowMs, current) // The clock may have gone back.
	}
	return now
}

func (p *AuditedProducer) report(now time.Time, closing bool) {
	count, _ := json.Marshal(map[string]any{"version": 1, "topic": p.topic, "server": p.server,
		"window_start_ms": p.start, "window_end_ms": p.start + p.windowMs, "count": p.next - p.first, "bytes": p.bytes,
		"first_sequence": p.first, "last_sequence": p.next - 1, "sent_ms": now.UnixMilli(), "closing": closing})
	p.first, p.bytes = p.next, 0
	p.undelivered.Add(1)
	record := &kgo.Record{Topic: "logferry.audit", Key: []byte(p.server), Value: count}
	p.counts.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
		if err == nil {
			p.undelivered.Add(-1)
		}
	})
}

func main() {
	args := append(os.Args[1:], "600000")
	if len(args) < 3 || len(args) > 4 {
		log.Fatal("usage: audited_producer BROKERS TOPIC [WINDOW_MS]")
	}
	windowMs, windowErr := strconv.ParseInt(args[2], 10, 64)
	host, hostErr := os.Hostname()
	client, clientErr := kgo.NewClient(kgo.SeedBrokers(strings.Split(args[0], ",")...))
	if err := errors.Join(windowErr, hostErr, clientErr); err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	producer := NewAuditedProducer(client, client, args[1], host, windowMs)
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		producer.Send(nil, []byte(lines.Text()), nil)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := errors.Join(lines.Err(), producer.Close(ctx)); err != nil {
		log.Fatal(err)
	}
}
