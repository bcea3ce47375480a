package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	. "logferry.test/clients/smoke"
)

// begin opens a transaction and writes the value to each partition of TxnTopic.
func begin(ctx context.Context, cl *kgo.Client, value string) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for partition := range int32(3) {
		records = append(records, &kgo.Record{Topic: TxnTopic, Partition: partition, Value: []byte(value)})
	}
	return cl.ProduceSync(ctx, records...).FirstErr()
}

// shows checks that each partition shows exactly these values, up to the last of them.
func shows(ctx context.Context, topic string, partitions int, level kgo.IsolationLevel, values ...string) error {
	cl, err := client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level))
	if err != nil {
		return err
	}
	defer cl.Close()
	found := make([][]string, partitions)
	unfinished := func(seen []string) bool { return !slices.Contains(seen, values[len(values)-1]) }
	for slices.ContainsFunc(found, unfinished) {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after %v: %w", found, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { found[r.Partition] = append(found[r.Partition], string(r.Value)) })
	}
	return Same(found, slices.Repeat([][]string{values}, partitions), topic)
}

func transactions(ctx context.Context) error {
	old, err := client(kgo.TransactionalID(Writer))
	if err != nil {
		return err
	}
	defer old.Close()
	successor, err := client(kgo.TransactionalID(Writer))
	if err != nil {
		return err
	}
	defer successor.Close()
	err = errors.Join(
		begin(ctx, old, "first"), old.EndTransaction(ctx, kgo.TryCommit),
		begin(ctx, old, "aborted"), old.EndTransaction(ctx, kgo.TryAbort),
		begin(ctx, old, "fenced"), begin(ctx, successor, "last"),
	)
	if err != nil {
		return err
	}
	if err := old.EndTransaction(ctx, kgo.TryCommit); !errors.Is(err, kerr.ProducerFenced) {
		return fmt.Errorf("the commit of a fenced producer: %v", err)
	}
	if err := successor.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return err
	}
	return errors.Join(
		shows(ctx, TxnTopic, 3, kgo.ReadCommitted(), "first", "last"),
		shows(ctx, TxnTopic, 3, kgo.ReadUncommitted(), "first", "aborted", "fenced", "last"),
	)
}

// transactionOffsets uses a session, which sends offsets only with a commit, and goes back to them after an abort.
func transactionOffsets(ctx context.Context, admin *kadm.Client) error {
	if err := send(ctx, []*kgo.Record{{Topic: Input, Value: []byte("a")}, {Topic: Input, Value: []byte("b")}}); err != nil {
		return err
	}
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(Brokers), kgo.TransactionalID(Copier),
		kgo.ConsumerGroup(Copier), kgo.ConsumeTopics(Input), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer session.Close()
	steps := []struct {
		end    kgo.TransactionEndTry
		offset int64
	}{{kgo.TryCommit, 1}, {kgo.TryAbort, 1}, {kgo.TryCommit, 2}}
	for _, step := range steps {
		fetches := session.PollRecords(ctx, 1)
		if err := errors.Join(fetches.Err(), session.Begin()); err != nil {
			return err
		}
		output := &kgo.Record{Topic: Output, Value: bytes.ToUpper(fetches.Records()[0].Value)}
		if err := session.ProduceSync(ctx, output).FirstErr(); err != nil {
			return err
		}
		committed, err := session.End(ctx, step.end)
		if err := errors.Join(err, Same(committed, step.end, "committed")); err != nil {
			return err
		}
		var found kadm.OffsetResponse
		err = Until("stable offsets", func() (bool, error) {
			offsets, err := admin.FetchOffsets(kadm.RequireStable(ctx), Copier)
			if errors.Is(err, kerr.UnstableOffsetCommit) {
				return false, nil
			}
			found, _ = offsets.Lookup(Input, 0)
			return !errors.Is(found.Err, kerr.UnstableOffsetCommit), err
		})
		if err := errors.Join(err, found.Err, Same(found.At, step.offset, "offset")); err != nil {
			return err
		}
	}
	return shows(ctx, Output, 1, kgo.ReadCommitted(), "A", "B")
}
