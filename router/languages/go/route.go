package quorate

import (
	"cmp"
	"context"
	secure "crypto/rand"
	"errors"
	"io/fs"
	"math"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

const (
	plaintextVariable = "QUORATE_PLAINTEXT_TOKEN"
	affinity          = "quorate-affinity" // All calls of a connection have the same value in this header.
)

// route says how to reach the service: at the nodes, at a proxy that is already running, or at a child proxy.
type route struct {
	Config
	url                string
	query              url.Values
	addresses          []string // Empty for a child proxy.
	isDirect, hasTLS   bool     // isDirect: the client connects to the nodes, without a proxy.
	bearer, bearerFile string
	child              *child
}

func (r *route) parse(text string) (err error) {
	scheme, rest, _ := strings.Cut(text, "://")
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, _ := strings.Cut(rest, "/")
	path = percentEscape.ReplaceAllStringFunc(strings.TrimSuffix(path, "/"), func(escaped string) string {
		decoded, _ := url.PathUnescape(escaped) // It cannot fail: the pattern matches only valid escapes.
		return decoded
	})
	r.query, err = url.ParseQuery(query)
	r.url, r.Namespace, r.hasTLS = text, cmp.Or(r.Namespace, path), scheme == "quorates+grpc"
	r.isDirect = r.hasTLS || scheme == "quorate+grpc"
	proxy := cmp.Or(r.Proxy, os.Getenv("QUORATE_PROXY"))
	switch {
	case err != nil || strings.Contains(hosts, "@"):
		return invalid("the URL is malformed, or has a user")
	case r.TLS != nil && !r.hasTLS:
		return invalid("Config.TLS needs a URL that begins with quorates+grpc://")
	case r.Token != "" && !isToken(strings.TrimSpace(r.Token)):
		return noToken("Config.Token")
	case r.isDirect:
		for name := range r.query {
			if name != "token_file" && !(r.hasTLS && slices.Contains([]string{"ca", "cert", "key"}, name)) {
				return invalid("a URL of %s has no option %q", scheme, name)
			}
		}
		r.addresses, r.bearer, r.bearerFile = strings.Split(hosts, ","), r.Token, r.query.Get("token_file")
		if r.bearer+r.bearerFile == "" {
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

// percentEscape matches a percent escape. Any other % in a namespace stays as it is, as in Python.
var percentEscape = regexp.MustCompile("%[[:xdigit:]]{2}")

func isSocket(address string) bool { return strings.HasPrefix(address, "unix:") }

// endpoints returns the places to try in one round. It starts a child proxy if the route needs one and none
// is running.
func (r *route) endpoints(ctx context.Context, failed endpoint) ([]endpoint, error) {
	if r.isDirect {
		return r.resolve(ctx, failed), nil
	} else if len(r.addresses) > 0 {
		return []endpoint{{address: r.addresses[0]}}, nil
	} else if r.child == nil || r.child.isKilled || r.child.lifetime.Err() != nil {
		if err := r.startChild(ctx); err != nil {
			return nil, err
		}
	}
	return []endpoint{{address: r.child.address}}, nil
}

// headers reads the token, and returns the headers for all calls of a new connection.
func (r *route) headers() (metadata.MD, error) {
	headers := metadata.Pairs(affinity, secure.Text())
	bearer, source := r.bearer, "the text given"
	if bearer == "" && r.bearerFile == "" {
		return headers, nil
	} else if bearer == "" {
		// The token itself may stand in place of its file.
		source = tokenSecret.ReplaceAllString(r.bearerFile, "$1…")
		content, err := readFile(r.bearerFile)
		if pathError, ok := errors.AsType[*fs.PathError](err); ok {
			pathError.Path = source
		}
		if err != nil {
			return nil, unreadableCredentials(err)
		}
		bearer = string(content)
	}
	if bearer = strings.TrimSpace(bearer); r.isDirect && !isToken(bearer) {
		return nil, noToken(source)
	} else if !printable.MatchString(bearer) {
		return nil, invalid("%s is no secret of a proxy, which is one line of ASCII", source)
	}
	headers.Set(authorization, "Bearer "+bearer)
	return headers, nil
}

const tokenBytesMax = 200

var (
	tokenPattern = regexp.MustCompile("^quorate_[a-z0-9]+_[a-z0-9]+$")
	tokenSecret  = regexp.MustCompile("(quorate_[a-z0-9]{12}_)[a-z0-9]+")
	printable    = regexp.MustCompile("^[ -~]+$")
)

// isToken reports whether a client may send the text as a token. A client whose token is lost on its way
// would act as the user of its certificate.
func isToken(text string) bool { return len(text) <= tokenBytesMax && tokenPattern.MatchString(text) }

func noToken(source string) *Error {
	return invalid("%s is no token: `quorate token create` makes one, quorate_…_…", source)
}

func unreadableCredentials(cause error) *Error {
	return failure(ErrInvalidArgument, RetryNever, "the credentials cannot be read", cause)
}

// connect reads the TLS files and returns a connection to that endpoint. Any goroutine may call it.
func (r *route) connect(to endpoint, options ...grpc.DialOption) (_ *grpc.ClientConn, err error) {
	transport := insecure.NewCredentials()
	if r.hasTLS {
		if transport, err = r.readTLS(); err != nil {
			return nil, unreadableCredentials(err)
		}
	}
	if to.resolved != "" {
		options = append(options, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", to.resolved)
		}))
	}
	target := to.address
	if !isSocket(target) {
		target = "passthrough:///" + target
	}
	options = append(options, grpc.WithTransportCredentials(transport), grpc.WithNoProxy(),
		grpc.WithDisableRetry(), grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(16<<20),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(bytesCodec{}), grpc.MaxCallRecvMsgSize(math.MaxInt)))
	return grpc.NewClient(target, options...)
}

// hint returns advice for an error message if a port accepts the connection, but hangs up or does not speak
// gRPC.
func (r *route) hint(err error) string {
	if !r.isDirect || !hangUpPattern.MatchString(err.Error()) {
		return ""
	} else if r.hasTLS {
		return " (is it a --grpc port with TLS, and is the client's certificate valid and not revoked?)"
	}
	return " (is it a --grpc port? One with TLS needs quorates+grpc://)"
}

var hangUpPattern = regexp.MustCompile("draining|preface|frame|EOF|reset|broken pipe|ALPN|first record|remote error")
