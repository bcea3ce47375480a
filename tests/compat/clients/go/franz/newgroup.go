package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	. "logferry.test/clients/smoke"
)

// newGroup has two members of the protocol of KIP-848, one by names and one by a pattern, share two topics.
func newGroup(ctx context.Context, admin *kadm.Client) error {
	id := Topic + "-new"
	names := []string{id + "-a", id + "-b"}
	var records []*kgo.Record
	for n := range First {
		records = append(records, &kgo.Record{Topic: names[n%2], Partition: int32(n / 2 % 2), Value: fmt.Append(nil, n)})
	}
	if err := send(ctx, records); err != nil {
		return err
	}
	var members []*kgo.Client
	for _, subscription := range [][]kgo.Opt{{kgo.ConsumeTopics(names...)}, {kgo.ConsumeTopics("^" + id + "-.*"), kgo.ConsumeRegex()}} {
		cl, err := client(append(subscription, kgo.ConsumerGroup(id), kgo.ServerSideBalancer(), kgo.DisableAutoCommit())...)
		if err != nil {
			return err
		}
		defer cl.Close()
		members = append(members, cl)
	}
	var found []string
	err := Until("all records and both shares", func() (bool, error) {
		var begun []int
		for _, cl := range members {
			if err := poll(ctx, cl, &found); err != nil {
				return false, err
			}
			offsets := cl.UncommittedOffsets()
			begun = append(begun, len(offsets[names[0]])+len(offsets[names[1]]))
		}
		return len(slices.Compact(slices.Sorted(slices.Values(found)))) == First && slices.Equal(begun, []int{2, 2}), nil
	})
	if err != nil {
		return err
	}
	if err := errors.Join(members[0].CommitUncommittedOffsets(ctx), members[1].CommitUncommittedOffsets(ctx)); err != nil {
		return err
	}
	return describeNewGroup(ctx, admin, id)
}

func describeNewGroup(ctx context.Context, admin *kadm.Client, id string) error {
	offsets, err := admin.FetchOffsets(ctx, id)
	var committed []int64
	offsets.Each(func(o kadm.OffsetResponse) { committed = append(committed, o.At) })
	if err := errors.Join(err, Same(committed, []int64{10, 10, 10, 10}, "committed")); err != nil {
		return err
	}
	described, err := admin.DescribeConsumerGroups(ctx, id)
	var shares []int
	patterns := 0
	for _, member := range described[id].Members {
		share := 0
		member.Assignment.Each(func(string, int32) { share++ })
		shares = append(shares, share)
		if member.SubscribedTopicRegex != nil && *member.SubscribedTopicRegex != "" {
			patterns++
		}
	}
	if err := errors.Join(err, described[id].Err, Same(shares, []int{2, 2}, "shares"), Same(patterns, 1, "patterns")); err != nil {
		return err
	}
	groups, err := admin.ListGroupsByType(ctx, []string{"consumer"})
	return errors.Join(err, Same(groups[id].GroupType, "consumer", "listed"))
}
