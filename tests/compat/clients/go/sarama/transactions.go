package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	. "logferry.test/clients/smoke"
)

func transactional(id string) (sarama.SyncProducer, error) {
	c := config()
	c.Producer.Idempotent, c.Producer.Transaction.ID, c.Net.MaxOpenRequests = true, id, 1
	c.Metadata.Retry.Max = 20
	return sarama.NewSyncProducer([]string{Brokers}, c)
}

// begin opens a transaction and writes the value to each partition.
func begin(producer sarama.SyncProducer, topic string, partitions int32, value string) error {
	if err := producer.BeginTxn(); err != nil {
		return err
	}
	var messages []*sarama.ProducerMessage
	for partition := range partitions {
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.StringEncoder(value)})
	}
	return producer.SendMessages(messages)
}

// readThrough returns the values of a partition up to the value last.
func readThrough(ctx context.Context, topic string, partition int32, level sarama.IsolationLevel, last string) ([]string, error) {
	c := config()
	c.Consumer.IsolationLevel, c.Consumer.MaxWaitTime = level, 20*time.Millisecond
	consumer, err := sarama.NewConsumer([]string{Brokers}, c)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	claim, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	defer claim.Close()
	var found []string
	for !slices.Contains(found, last) {
		select {
		case message := <-claim.Messages():
			found = append(found, string(message.Value))
		case <-ctx.Done():
			return nil, fmt.Errorf("after %v: %w", found, ctx.Err())
		}
	}
	return found, nil
}

// shows checks that each partition shows exactly these values, up to the last of them.
func shows(ctx context.Context, topic string, partitions int32, level sarama.IsolationLevel, values ...string) error {
	for partition := range partitions {
		found, err := readThrough(ctx, topic, partition, level, values[len(values)-1])
		if err := errors.Join(err, Same(found, values, fmt.Sprint("partition ", partition))); err != nil {
			return err
		}
	}
	return nil
}

func transactions(ctx context.Context) error {
	old, err := transactional(Writer)
	if err != nil {
		return err
	}
	defer old.Close()
	err = errors.Join(
		begin(old, TxnTopic, 3, "first"), old.CommitTxn(),
		begin(old, TxnTopic, 3, "aborted"), old.AbortTxn(),
		begin(old, TxnTopic, 3, "fenced"),
	)
	if err != nil {
		return err
	}
	successor, err := transactional(Writer)
	if err != nil {
		return err
	}
	defer successor.Close()
	if err := old.CommitTxn(); !errors.Is(err, sarama.ErrProducerFenced) {
		return fmt.Errorf("the commit of a fenced producer: %v", err)
	}
	if err := errors.Join(begin(successor, TxnTopic, 3, "last"), successor.CommitTxn()); err != nil {
		return err
	}
	return errors.Join(
		shows(ctx, TxnTopic, 3, sarama.ReadCommitted, "first", "last"),
		shows(ctx, TxnTopic, 3, sarama.ReadUncommitted, "first", "aborted", "fenced", "last"),
	)
}

func transactionOffsets(ctx context.Context) error {
	var messages []*sarama.ProducerMessage
	for _, value := range []string{"a", "b", "c"} {
		messages = append(messages, &sarama.ProducerMessage{Topic: Input, Value: sarama.StringEncoder(value)})
	}
	if err := send(config(), messages); err != nil {
		return err
	}
	input, err := readThrough(ctx, Input, 0, sarama.ReadCommitted, "c")
	if err != nil {
		return err
	}
	producer, err := transactional(Copier)
	if err != nil {
		return err
	}
	defer producer.Close()
	for offset, end := range []func() error{producer.CommitTxn, producer.AbortTxn, producer.CommitTxn} {
		err := begin(producer, Output, 1, strings.ToUpper(input[offset]))
		// The last transaction has no offsets, and must not commit those of the aborted one.
		if err == nil && offset < 2 {
			err = producer.AddMessageToTxn(&sarama.ConsumerMessage{Topic: Input, Offset: int64(offset)}, Copier, nil)
		}
		if err := errors.Join(err, end()); err != nil {
			return err
		}
	}
	if err := shows(ctx, Output, 1, sarama.ReadCommitted, "A", "C"); err != nil {
		return err
	}
	return withAdmin(func(admin sarama.ClusterAdmin) error {
		offsets, err := admin.ListConsumerGroupOffsets(Copier, map[string][]int32{Input: {0}})
		if err != nil {
			return err
		}
		return Same(offsets.GetBlock(Input, 0).Offset, 1, "committed")
	})(ctx)
}
