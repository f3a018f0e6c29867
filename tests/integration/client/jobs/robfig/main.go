// Command robfig prints when robfig/cron, the library of Kubernetes' CronJobs, starts a job.
//
// Usage: robfig EXPRESSION ZONE BEGIN END. All times are in Unix seconds.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/robfig/cron/v3"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func unix(text string) time.Time {
	return time.Unix(must(strconv.ParseInt(text, 10, 64)), 0)
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: robfig EXPRESSION ZONE BEGIN END")
	}
	schedule := must(cron.ParseStandard("TZ=" + os.Args[2] + " " + os.Args[1]))
	begin, end := unix(os.Args[3]), unix(os.Args[4])
	out := bufio.NewWriter(os.Stdout)
	for call := schedule.Next(begin); !call.IsZero() && call.Before(end); call = schedule.Next(call) {
		fmt.Fprintln(out, call.Unix())
	}
	if err := out.Flush(); err != nil {
		log.Fatal(err)
	}
}
