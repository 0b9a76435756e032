package quorate

import (
	"bufio"
	"cmp"
	"context"
	secure "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

const plaintextVariable = "QUORATE_PLAINTEXT_TOKEN"

// route finds the service: nodes, a proxy that runs already, or a child.
type route struct {
	Config
	url                string
	query              url.Values
	addresses          []string // None for a child.
	address            string   // That of the latest attempt.
	turn               int
	hasTLS             bool
	bearer, bearerFile string
	child              *child
}

func (r *route) parse(text string) (err error) {
	scheme, rest, _ := strings.Cut(text, "://")
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, _ := strings.Cut(rest, "/")
	if path, err = url.PathUnescape(strings.TrimSuffix(path, "/")); err == nil {
		r.query, err = url.ParseQuery(query)
	}
	r.url, r.Namespace, r.hasTLS = text, cmp.Or(r.Namespace, path), scheme == "quorates+grpc"
	proxy := cmp.Or(r.Proxy, os.Getenv("QUORATE_PROXY"))
	switch {
	case err != nil || strings.Contains(hosts, "@"):
		return invalid("the URL is malformed, or has a user")
	case r.TLS != nil && !r.hasTLS:
		return invalid("Config.TLS needs a URL that begins with quorates+grpc://")
	case r.hasTLS || scheme == "quorate+grpc":
		for name := range r.query {
			if name != "token_file" && !(r.hasTLS && slices.Contains([]string{"ca", "cert", "key"}, name)) {
				return invalid("a URL of %s has no option %q", scheme, name)
			}
		}
		r.addresses, r.bearer, r.bearerFile = strings.Split(hosts, ","), r.Token, r.query.Get("token_file")
		if r.turn = rand.N(len(r.addresses)); r.bearer+r.bearerFile == "" {
			r.bearer, r.bearerFile = os.Getenv("QUORATE_TOKEN"), os.Getenv("QUORATE_TOKEN_FILE")
		}
	case scheme != "quorate" && scheme != "quorates" && (text != "" || proxy == ""):
		return invalid("give a URL such as quorate://host:port or quorate+grpc://host:port, or set QUORATE_URL")
	case proxy != "" && r.Token != "":
		return invalid("a proxy that runs already has its own token: leave out Config.Token")
	case proxy != "":
		r.addresses, r.bearerFile = []string{proxy}, os.Getenv("QUORATE_PROXY_SECRET_FILE")
		r.bearer = cmp.Or(r.ProxySecret, os.Getenv("QUORATE_PROXY_SECRET"))
	default:
		r.bearer = secure.Text()
	}
	r.PlaintextToken = r.PlaintextToken || cmp.Or(os.Getenv(plaintextVariable), "0") != "0"
	for _, address := range r.addresses {
		host, _, err := net.SplitHostPort(address)
		local := host == "localhost" || net.ParseIP(host).IsLoopback() || isSocket(address)
		if err != nil && !local {
			return invalid("an address is HOST:PORT, not %q", address)
		} else if !local && !r.hasTLS && !r.PlaintextToken && r.bearer+r.bearerFile != "" {
			return invalid("others could read a token on its way to %s: use TLS, or PlaintextToken", address)
		}
	}
	return nil
}

func isSocket(address string) bool { return strings.HasPrefix(address, "unix:") }

// dial returns a connection to the next address, and a context with the credentials for its calls.
func (r *route) dial(ctx context.Context) (_ *grpc.ClientConn, _ context.Context, err error) {
	if r.turn++; len(r.addresses) > 0 {
		r.address = r.addresses[r.turn%len(r.addresses)]
	} else if r.child == nil || r.child.life.Err() != nil {
		if err := r.startChild(ctx); err != nil {
			return nil, nil, err
		}
	}
	calls, bearer, transport := context.Background(), []byte(r.bearer), insecure.NewCredentials()
	if r.bearer == "" && r.bearerFile != "" {
		bearer, err = os.ReadFile(r.bearerFile)
	}
	if err == nil && r.hasTLS {
		transport, err = r.readTLS()
	}
	if err != nil {
		return nil, nil, failure(ErrInvalidArgument, RetryNever, "the credentials cannot be read", err)
	}
	if text := strings.TrimSpace(string(bearer)); text != "" {
		calls = metadata.AppendToOutgoingContext(calls, "authorization", "Bearer "+text)
	}
	target := r.address
	if !isSocket(target) {
		target = "passthrough:///" + target
	}
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(transport), grpc.WithNoProxy(),
		grpc.WithDisableRetry(), grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(16<<20),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(bytesCodec{}), grpc.MaxCallRecvMsgSize(math.MaxInt)))
	return conn, calls, err
}

func (r *route) readTLS() (credentials.TransportCredentials, error) {
	if r.TLS != nil {
		return credentials.NewTLS(r.TLS), nil
	}
	file := func(name string) string {
		return cmp.Or(r.query.Get(name), os.Getenv("QUORATE_TLS_"+strings.ToUpper(name)))
	}
	config := new(tls.Config)
	if file("ca") != "" {
		text, err := os.ReadFile(file("ca"))
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, cmp.Or(err, fmt.Errorf("%s has no certificate", file("ca")))
		}
	}
	if file("cert")+file("key") != "" {
		pair, err := tls.LoadX509KeyPair(file("cert"), cmp.Or(file("key"), file("cert")))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(config), nil
}

// child is a proxy that the client has started. It ends when its input is closed, so also with the program.
type child struct {
	*exec.Cmd
	input io.Closer
	life  context.Context
	said  []byte
}

// Write passes on what the child logs, and keeps the end of it.
func (c *child) Write(text []byte) (int, error) {
	c.said = append(c.said[max(0, len(c.said)-2048):], text...)
	_, _ = os.Stderr.Write(text) // The proxy must go on even if nobody reads this.
	return len(text), nil
}

func (r *route) startChild(ctx context.Context) error {
	program := cmp.Or(r.Program, os.Getenv("QUORATE_PROGRAM"), "quorate")
	c := &child{Cmd: exec.Command(program, "proxy", "--child", "--listen", "127.0.0.1:0")}
	c.Stderr, c.WaitDelay = c, time.Second
	c.Env = append(os.Environ(), "QUORATE_URL="+r.url, "QUORATE_PROXY_SECRET="+r.bearer)
	c.Env = slices.DeleteFunc(c.Env, func(it string) bool { return strings.HasPrefix(it, "QUORATE_PROXY_SECRET_") })
	if r.Token != "" {
		c.Env = append(c.Env, "QUORATE_TOKEN="+r.Token)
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
		return fmt.Errorf("cannot start a proxy; install quorate[proxy], or set QUORATE_PROGRAM: %w", err)
	}
	life, exited := context.WithCancelCause(context.Background())
	c.life, r.child = life, c
	go func() { exited(c.Wait()) }()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.Process.Kill() })()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if address, ok := strings.CutPrefix(lines.Text(), "ready: "); ok {
			r.address = address
			return nil
		}
	}
	c.stop()
	return fmt.Errorf("the proxy did not start (%v): %s", c.ProcessState, strings.TrimSpace(string(c.said)))
}

func (c *child) stop() {
	if c != nil {
		c.input.Close()
		pause(c.life, closeTime)
		c.Process.Kill() // It fails if the child has ended.
		<-c.life.Done()
	}
}
