package quorate

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// child is a proxy that the client has started. It exits when its stdin closes, which also happens when the
// program exits.
type child struct {
	*exec.Cmd
	input    io.Closer
	lifetime context.Context
	logTail  []byte

	address  string
	isKilled bool
}

// Write copies the child's log output to stderr, and keeps its tail for error messages.
func (c *child) Write(text []byte) (int, error) {
	c.logTail = append(c.logTail[max(0, len(c.logTail)-2048):], text...)
	// Write to the descriptor directly: with os.Stderr, SIGPIPE would end the program if stderr has no
	// reader.
	_, _ = syscall.Write(syscall.Stderr, text)
	return len(text), nil
}

func (r *route) startChild(ctx context.Context) error {
	program := cmp.Or(r.Program, os.Getenv("QUORATE_PROGRAM"), "quorate")
	c := &child{Cmd: exec.Command(program, "proxy", "--child", "--listen", "127.0.0.1:0")}
	c.Stderr, c.WaitDelay = c, time.Second
	c.Env = append(os.Environ(), "QUORATE_URL="+r.url, "QUORATE_PROXY_SECRET="+r.bearer)
	c.Env = slices.DeleteFunc(c.Env, func(variable string) bool {
		return strings.HasPrefix(variable, "QUORATE_PROXY_SECRET_")
	})
	// The proxy accepts token_file only as an environment variable.
	if query := maps.Clone(r.query); query.Has("token_file") {
		query.Del("token_file")
		base, _, _ := strings.Cut(r.url, "?")
		rest := strings.TrimSuffix("?"+strings.ReplaceAll(query.Encode(), "+", "%20"), "?")
		c.Env = append(c.Env, "QUORATE_URL="+base+rest, "QUORATE_TOKEN=",
			"QUORATE_TOKEN_FILE="+r.query.Get("token_file"))
	}
	if r.Token != "" {
		c.Env = append(c.Env, "QUORATE_TOKEN="+r.Token, "QUORATE_TOKEN_FILE=")
	}
	if r.PlaintextToken {
		c.Env = append(c.Env, plaintextVariable+"=1")
	}
	output, err := c.StdoutPipe()
	if err == nil {
		c.input, err = c.StdinPipe()
	}
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return fmt.Errorf("cannot start `quorate proxy`: %w. Put the command of Quorate's Python package in "+
			"PATH or QUORATE_PROGRAM, set QUORATE_PROXY, or use quorate+grpc://", err)
	}
	lifetime, exited := context.WithCancelCause(context.Background())
	c.lifetime, r.child = lifetime, c
	go func() { exited(c.Wait()) }()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.Process.Kill() })()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if address, ok := strings.CutPrefix(lines.Text(), "ready: "); ok {
			c.address = address
			return nil
		}
	}
	if c.stop(); c.lifetime.Err() == nil {
		return errors.New("the proxy did not start, and does not end")
	} else if c.ProcessState.ExitCode() == 2 {
		return invalid("the proxy refuses its settings: %s", bytes.TrimSpace(c.logTail))
	}
	return fmt.Errorf("the proxy did not start (%v): %s", c.ProcessState, strings.TrimSpace(string(c.logTail)))
}

func (c *child) stop() {
	if c != nil {
		c.input.Close()
		pause(c.lifetime, closeTime)
		c.kill()
	}
}

func (c *child) kill() {
	if c != nil && !c.isKilled {
		c.isKilled = true
		c.input.Close()  // If the child is a wrapper script, this stops the proxy that outlives it.
		c.Process.Kill() // This fails harmlessly if the child has exited.
		pause(c.lifetime, closeTime)
	}
}
