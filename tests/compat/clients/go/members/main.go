// Command members runs many members of one group with franz-go.
// The arguments and the files are described in ../../../churn/group.rs.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	brokers, name = strings.Split(os.Args[1], ","), os.Args[2]
	journal       = open(os.Args[4], os.O_WRONLY|os.O_APPEND)
)

func open(path string, flags int) *os.File {
	file, err := os.OpenFile(path, flags, 0)
	if err != nil {
		log.Fatal(err)
	}
	return file
}

func note(words ...any) {
	if _, err := fmt.Fprintln(journal, words...); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, member, protocol string) {
	noting := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, cl *kgo.Client, partitions map[string][]int32) {
			if event == "revoked" {
				// The next owner reads the records again if this commit fails.
				_ = cl.CommitUncommittedOffsets(context.Background())
			}
			note(member, event, strings.Trim(fmt.Sprint(partitions[name]), "[]"))
		}
	}
	balancer := kgo.Balancers(kgo.RangeBalancer())
	if protocol == "consumer" {
		balancer = kgo.ServerSideBalancer()
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), balancer,
		kgo.BlockRebalanceOnPoll(), kgo.OnPartitionsAssigned(noting("assigned")),
		kgo.OnPartitionsRevoked(noting("revoked")), kgo.OnPartitionsLost(noting("lost")))
	if err != nil {
		log.Fatal(err)
	}
	for ctx.Err() == nil {
		fetches := cl.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { note(member, "read", r.Partition, string(r.Value)) })
		if err := fetches.Err(); err != nil && !errors.Is(err, context.Canceled) {
			note(member, "failed", err)
		}
		cl.AllowRebalance()
	}
	cl.Close()
	note(member, "left")
}

func main() {
	orders := bufio.NewReader(open(os.Args[3], os.O_RDONLY))
	leave := map[string]context.CancelFunc{}
	note(0, "ready")
	for line := ""; ; {
		more, err := orders.ReadString('\n')
		if line += more; err != nil {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		words := strings.Fields(line)
		client, member, order := words[0], words[1], words[2]
		line = ""
		if client == "franz-go" && order == "leave" {
			leave[member]()
		} else if client == "franz-go" {
			ctx, cancel := context.WithCancel(context.Background())
			leave[member] = cancel
			go run(ctx, member, order)
		}
	}
}
