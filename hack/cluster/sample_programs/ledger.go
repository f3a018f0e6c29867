// A server that knows nothing of elections. It is the only file of its image.
//
//	ledger               serves HTTP, and logs that it works until it gets SIGTERM
//	ledger job           logs its period, works for two seconds, and exits
//	ledger get PATH      asks the server, for probes and hooks
//	ledger time N CMD... runs CMD N times, and prints the CPU time of each run in milliseconds
//
// The server misbehaves on request:
//
//	WARM_UP=45s  it works for this long before it listens
//	BROKEN=1     it exits at once
//	UID=65534    it changes its user
//	SIGUSR1      it continues to work, but answers no request and ignores SIGTERM
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	address  = ":8080"
	interval = 20 * time.Millisecond
	jobTime  = 2 * time.Second
)

func main() {
	switch arguments := os.Args[1:]; {
	case len(arguments) == 0:
		serve()
	case arguments[0] == "job":
		say("period " + os.Getenv("LEASE_PERIOD"))
		time.Sleep(jobTime)
		say("finished")
	case arguments[0] == "get":
		if status := must(http.Get("http://127.0.0.1" + address + arguments[1])).StatusCode; status != http.StatusOK {
			log.Fatal(status)
		}
	case arguments[0] == "time":
		measure(must(strconv.Atoi(arguments[1])), arguments[2:])
	default:
		log.Fatal("unknown command: ", arguments[0])
	}
}

func say(text string) {
	fmt.Printf("%d %d %s\n", os.Getpid(), time.Now().UnixMilli(), text)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func serve() {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGUSR1)
	if user := os.Getenv("UID"); user != "" {
		must(0, syscall.Setuid(must(strconv.Atoi(user))))
	}
	for _, variable := range os.Environ() {
		say("has " + variable)
	}
	if os.Getenv("BROKEN") != "" {
		log.Fatal("bad configuration")
	}

	var isHung atomic.Bool
	go listen(&isHung)
	for ticks := time.Tick(interval); ; {
		select {
		case <-ticks:
			say("works")
		case received := <-signals:
			if received == syscall.SIGUSR1 {
				isHung.Store(true)
			} else if !isHung.Load() {
				say("stops")
				return
			}
		}
	}
}

func listen(isHung *atomic.Bool) {
	if warmUp := os.Getenv("WARM_UP"); warmUp != "" {
		time.Sleep(must(time.ParseDuration(warmUp)))
	}
	http.HandleFunc("/healthz", func(_ http.ResponseWriter, request *http.Request) {
		if isHung.Load() {
			<-request.Context().Done()
		}
	})
	http.HandleFunc("/drain", func(http.ResponseWriter, *http.Request) { say("drains") })
	listener := must(net.Listen("tcp", address))
	say("Ready to accept connections")
	log.Fatal(http.Serve(listener, nil))
}

func measure(count int, words []string) {
	for range count {
		command := exec.Command(words[0], words[1:]...)
		command.Stderr = os.Stderr
		must(0, command.Run())
		used := command.ProcessState.UserTime() + command.ProcessState.SystemTime()
		fmt.Println(float64(used) / float64(time.Millisecond))
	}
}
