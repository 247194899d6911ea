// This program calls the Go gRPC SDK for the compatibility tests. compat-tests/src/harness/sdk/agent.rs has the protocol.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"go.uber.org/zap"
)

// A request can have a body above 4 MiB.
const maxLineBytes = 16 << 20

// fields has the names and values of a line.
type fields map[string]string

func (f fields) seconds(name string) time.Duration {
	count, _ := strconv.ParseInt(f[name], 10, 64)
	return time.Duration(count) * time.Second
}

var outputLock sync.Mutex

func write(channel, kind string, values fields) {
	words := []string{channel, kind}
	for name, value := range values {
		words = append(words, name+"="+value)
	}
	outputLock.Lock()
	defer outputLock.Unlock()
	fmt.Println(strings.Join(words, "\t"))
}

func serve(line string) {
	words := strings.Split(line, "\t")
	request, operation, arguments := words[0], words[1], fields{}
	for _, pair := range words[2:] {
		name, value, _ := strings.Cut(pair, "=")
		arguments[name] = value
	}
	result, err := perform(request, operation, arguments)
	if err == nil {
		write(request, "ok", result)
		return
	}
	text := err.Error()
	if status, ok := rmq.AsErrRpcStatus(err); ok {
		text += fmt.Sprintf(" (%d)", status.GetCode())
	}
	write(request, "error", fields{"text": strings.Join(strings.Fields(text), " ")})
}

func main() {
	// By default the SDK logs each call to /tmp/rocketmq-logger.log. Its other log is in the home directory.
	connect := rmq.NewRpcClient
	rmq.NewRpcClient = func(target string, _ ...rmq.RpcClientOption) (rmq.RpcClient, error) {
		return connect(target, rmq.WithRpcClientConnOption(rmq.WithZapLogger(zap.NewNop())))
	}
	// This setting is for the whole process, and the tests' load balancers have no certificate.
	rmq.EnableSsl = false

	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, maxLineBytes)
	for input.Scan() {
		go serve(input.Text())
	}
}
