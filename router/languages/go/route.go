package quorate

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	secure "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"os/exec"
	"regexp"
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
		bearer, err = readFile(r.bearerFile)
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
		if err := trust(config, file("ca")); err != nil {
			return nil, err
		}
	}
	if file("cert")+file("key") != "" {
		cert, noCert := readFile(file("cert"))
		key, noKey := readFile(cmp.Or(file("key"), file("cert")))
		pair, err := tls.X509KeyPair(cert, key)
		if err = cmp.Or(noCert, noKey, err); err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(config), nil
}

// readFile reads a token, PEM or DER. Windows begins a text with a byte order mark, and may use UTF-16.
func readFile(name string) ([]byte, error) {
	data, err := os.ReadFile(name)
	for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
		if text, found := bytes.CutPrefix(data, []byte(mark)); found {
			return bytes.ReplaceAll(text, []byte{0}, nil), err // What counts in the text is ASCII.
		}
	}
	return data, err
}

// trust accepts what the CAs in a file have signed, unless a list in that file revokes it, however old.
func trust(config *tls.Config, file string) error {
	text, err := readFile(file)
	config.RootCAs = x509.NewCertPool()
	if ca, notDER := x509.ParseCertificate(text); notDER == nil {
		config.RootCAs.AddCert(ca)
	} else if !config.RootCAs.AppendCertsFromPEM(text) {
		return cmp.Or(err, fmt.Errorf("%s has no certificate", file))
	}
	revoked, unread := map[[2]string]bool{}, bytes.Count(text, []byte("-----BEGIN X509 CRL"))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if list, err := x509.ParseRevocationList(block.Bytes); err == nil {
			unread--
			for _, entry := range list.RevokedCertificateEntries {
				revoked[[2]string{string(list.RawIssuer), entry.SerialNumber.String()}] = true
			}
		}
	}
	if unread > 0 {
		return fmt.Errorf("%s has a list of revoked certificates that cannot be read", file)
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		for _, shown := range slices.Concat(state.VerifiedChains...) {
			if revoked[[2]string{string(shown.RawIssuer), shown.SerialNumber.String()}] {
				return errors.New("the node's certificate was revoked")
			}
		}
		return nil
	}
	return nil
}

// hint names what to check if a port takes the connection, but hangs up or speaks no gRPC.
func (r *route) hint(err error) string {
	if !strings.Contains(r.url, "+grpc://") || !hangUp.MatchString(err.Error()) {
		return ""
	} else if r.hasTLS {
		return " (is it a --grpc port with TLS, and is the client's certificate valid and not revoked?)"
	}
	return " (is it a --grpc port? One with TLS needs quorates+grpc://)"
}

var hangUp = regexp.MustCompile("draining|preface|frame|EOF|reset|broken pipe|ALPN|first record|remote error")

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
	if query := maps.Clone(r.query); query.Has("token_file") { // The proxy takes it only as a variable.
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
	if c.stop(); c.ProcessState.ExitCode() == 2 {
		return invalid("the proxy refuses its settings: %s", bytes.TrimSpace(c.said))
	}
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
