package main

import (
	"context"
	"fmt"
	"os"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// registerDepartures registers the scenarios in which FerroMQ intentionally differs from the Java broker.
func registerDepartures() {
	part("start-requested", startRequested)            // --topic has consume.start=REQUESTED
	part("sql-after-restart", sqlAfterRestart)         // enablePropertyFilter=true
	part("take-over", takeOver)                        // another client holds the locks of --topic for --group
	part("shared-producer-group", sharedProducerGroup) // frequent transaction checks
	part("shared-queues", sharedQueues)                // --group has consume.mode=SHARED, and --topic has one queue
}

// startRequested checks that new groups start where they ask in a young topic.
func startRequested(r *run) string {
	topic := r.option("topic")
	from := r.producer()
	r.awaitRoute(topic)
	r.awaitReadable(topic, send(from, topic, "old", 8))
	fromEnd := &received{}
	r.pushConsumer(r.group("last"), topic, everything, fromEnd.handle, consumer.WithConsumeFromWhere(consumer.ConsumeFromLastOffset))
	r.awaitStoredOffsets(r.group("last"), topic)
	fromFirst := &received{}
	r.pushConsumer(r.group("first"), topic, everything, fromFirst.handle)
	send(from, topic, "new", 8)
	fromEnd.await(r, 8, time.Minute)
	fromFirst.await(r, 16, time.Minute)
	equal("bodies from the end", numbered("new", 8), fromEnd.bodies())
	equal("bodies from the first offset", append(numbered("new", 8), numbered("old", 8)...), fromFirst.bodies())
	return "8 messages from the end, 16 from the first offset"
}

// sqlAfterRestart checks that a broker without the consumer's heartbeat sends no unfiltered messages. The scenario prints
// READY, and continues when the test has restarted the broker and created the file --restarted.
func sqlAfterRestart(r *run) string {
	topic := r.topic("sql")
	isRed := func(_ int, colour string) bool { return colour == "red" }
	expected := sendColoured(r.producer(), topic, 8, isRed)
	got := &received{}
	r.pushConsumer(r.group("sql"), topic, sql("colour = 'red'"), got.handle)
	got.await(r, len(expected), time.Minute)
	fmt.Println("READY")
	r.await("the restart", time.Minute, func() bool {
		_, err := os.Stat(r.option("restarted"))
		return err == nil
	}, func() any { return "no file" })
	r.awaitRoute(topic)
	expected = append(expected, sendColoured(r.producer(), topic, 8, isRed)...)
	got.await(r, len(expected), time.Minute)
	equal("bodies", sorted(expected), got.bodies())
	return "only red messages"
}

// takeOver checks that an orderly consumer gets the messages of all queues. It prints READY after its start.
func takeOver(r *run) string {
	topic := r.option("topic")
	r.awaitRoute(topic)
	sendSteps(r.producer(producer.WithQueueSelector(producer.NewHashQueueSelector())), topic, 16, 0, 3)
	got := &steps{keys: map[string][]int{}}
	r.pushConsumer(r.option("group"), topic, everything, got.handle, orderly())
	fmt.Println("READY")
	r.await("48 steps", time.Minute, func() bool { return got.count() >= 48 }, func() any { return got.count() })
	got.check(16, 0, 3)
	return "16 keys with 3 steps each, in order"
}

// sharedQueues checks that three consumers all work on one queue, and that two of them take over from the third.
func sharedQueues(r *run) string {
	topic := r.option("topic")
	from := r.producer()
	r.awaitRoute(topic)
	all := &received{}
	var members []rocketmq.PushConsumer
	var got []*received
	for range [3]int{} {
		own := &received{}
		handle := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			if _, err := own.handle(ctx, messages...); err != nil {
				return consumer.ConsumeRetryLater, err
			}
			return all.handle(ctx, messages...)
		}
		members = append(members, r.pushConsumer(r.option("group"), topic, everything, handle))
		got = append(got, own)
	}
	var expected []string
	r.await("a message for each member", time.Minute, func() bool {
		prefix := fmt.Sprintf("round%d-", len(expected))
		send(from, topic, prefix, 3)
		expected = append(expected, numbered(prefix, 3)...)
		return len(got[0].bodies()) > 0 && len(got[1].bodies()) > 0 && len(got[2].bodies()) > 0
	}, func() any { return len(all.bodies()) })
	all.await(r, len(expected), time.Minute)
	must("a shutdown", members[0].Shutdown())
	send(from, topic, "later", 30)
	expected = append(expected, numbered("later", 30)...)
	all.await(r, len(expected), time.Minute)
	equal("bodies", sorted(expected), all.bodies())
	return "each of 3 members got messages of one queue, and no message came twice"
}

// application is a transaction producer with a topic of its own.
type application struct {
	name     string
	listener *decisions
	from     rocketmq.TransactionProducer
}

// sendAndAwaitCheck leaves a transaction open until the broker has asked this application about it.
func (a application) sendAndAwaitCheck(r *run, body string) {
	result, err := a.from.SendMessageInTransaction(background, text(r.topic(a.name), body))
	must("a half message", err)
	equal("its status", primitive.SendOK, result.Status)
	r.await("the check of "+body, time.Minute, func() bool { return a.listener.checked(body) > 0 }, func() any { return "no check" })
}

// sharedProducerGroup checks that two applications in one producer group get the first checks of their own topics.
func sharedProducerGroup(r *run) string {
	var applications []application
	for _, name := range []string{"orders", "payments"} {
		listener := &decisions{checks: map[string]int{}}
		from, err := rocketmq.NewTransactionProducer(listener, r.producerOptions()...)
		must("a transaction producer", err)
		must("its start", from.Start())
		r.closing(from.Shutdown)
		started := application{name, listener, from}
		// The first check proves that the broker has the producer's heartbeat.
		started.sendAndAwaitCheck(r, "open-"+name)
		applications = append(applications, started)
	}
	for _, sender := range applications {
		for _, body := range numbered("checked-"+sender.name, 3) {
			sender.sendAndAwaitCheck(r, body)
			_, isFirst := sender.listener.firstChecks.Load(body)
			equal("the first check of "+body+" at its sender", true, isFirst)
		}
	}
	return "each application was asked first about its own 3 transactions"
}
