// Package smoke is shared by the Go smoke tests. It defines the test data and prints one line per check.
// The arguments BROKERS NAME are described in ../python/smoke.py.
package smoke

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Partitions of the topic after the per-codec ones, and numbers of records; First and Second are the group's,
// before its second generation and in it.
const (
	Records    = 5
	Timestamps = 6
	Idempotent = 7
	Count      = 50
	First      = 40
	Second     = 4
	BaseMs     = int64(1_700_000_000_000)
)

var (
	Brokers    = os.Args[1]
	Topic      = os.Args[2]
	GroupTopic = Topic + "-group"
	Made       = Topic + "-made"
	Gone       = Topic + "-gone"
	Group      = Topic + "-members"
	TxnTopic   = Topic + "-txn"
	Input      = Topic + "-in"
	Output     = Topic + "-out"
	Writer     = Topic + "-writer"
	Copier     = Topic + "-copier"
)

// Nodes returns the number of brokers and of replicas.
func Nodes() int {
	if nodes, err := strconv.Atoi(os.Getenv("SMOKE_NODES")); err == nil {
		return nodes
	}
	return 1
}

// CheckNodes returns an error unless all brokers are listed and one of them is the controller.
func CheckNodes(ids []int32, controller int32) error {
	return errors.Join(Same(len(ids), Nodes(), "nodes"), Same(slices.Contains(ids, controller), true, "controller among the nodes"))
}

// ErrNotAvailable is wrapped by checks of features that the client lacks.
var ErrNotAvailable = errors.New("n/a")

// Lacks is a check of something that the client does not have.
func Lacks(reason string) func(context.Context) error {
	return func(context.Context) error { return fmt.Errorf("%w%s", ErrNotAvailable, reason) }
}

// Check runs one check, for at most 120 seconds, and prints its line.
func Check(client, capability string, run func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 120*time.Second)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				done <- fmt.Errorf("panic: %v", p)
			}
		}()
		done <- run(ctx)
	}()
	var err error
	select {
	case err = <-done:
	case <-time.After(130 * time.Second):
		err = errors.New("did not end within 130 s")
	}
	status, text := "ok", ""
	if errors.Is(err, ErrNotAvailable) {
		status, text = "n/a", strings.TrimPrefix(err.Error(), "n/a")
	} else if err != nil {
		status, text = "ERR", err.Error()
	}
	text = strings.Join(strings.Fields(text), " ")
	if len(text) > 400 {
		text = text[:400]
	}
	fmt.Println(status, client, capability, text)
}

// Same returns an error unless both values print identically.
func Same(found, expected any, what string) error {
	if a, b := fmt.Sprint(found), fmt.Sprint(expected); a != b {
		return fmt.Errorf("%s: %s instead of %s", what, a, b)
	}
	return nil
}

// Until polls every 20 ms, for at most two minutes.
func Until(what string, condition func() (bool, error)) error {
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if ok, err := condition(); ok || err != nil {
			return err
		}
	}
	return fmt.Errorf("%s did not come within two minutes", what)
}

// Key of record n.
func Key(n int) string { return fmt.Sprintf("key-%d", n) }

// Value of record n.
func Value(n int) string { return strings.Repeat(fmt.Sprintf("value-%d ", n), 20) }
