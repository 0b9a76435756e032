package quorate

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"google.golang.org/grpc/credentials"
)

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
			// The contents are ASCII, so dropping zero bytes decodes UTF-16.
			return bytes.ReplaceAll(text, []byte{0}, nil), err
		}
	}
	return data, err
}

// trust makes config accept certificates that the CAs in a file have signed, unless a revocation list (CRL)
// in that file revokes them. Outdated lists still apply.
func trust(config *tls.Config, file string) error {
	text, err := readFile(file)
	config.RootCAs = x509.NewCertPool()
	if ca, notDER := x509.ParseCertificate(text); notDER == nil {
		config.RootCAs.AddCert(ca)
	} else if !config.RootCAs.AppendCertsFromPEM(text) {
		return cmp.Or(err, fmt.Errorf("%s has no certificate", file))
	} else if bytes.IndexByte(text, asn1.TagOID) >= 0 {
		// PEM text never contains this byte, and every CRL in DER does.
		return fmt.Errorf("%s has a part in DER format, which must be in PEM format", file)
	}
	var cas []*x509.Certificate
	var lists []*x509.RevocationList
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if list, err := x509.ParseRevocationList(block.Bytes); err == nil {
			lists = append(lists, list)
		} else if ca, err := x509.ParseCertificate(block.Bytes); err == nil {
			cas = append(cas, ca)
		}
	}
	if len(lists) < bytes.Count(text, []byte("-----BEGIN X509 CRL")) {
		return fmt.Errorf("%s has a list of revoked certificates that cannot be read; Go needs version 2, "+
			"which `openssl ca -gencrl` writes if its configuration sets crlnumber", file)
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		shown := slices.Concat(state.VerifiedChains...)
		// A verified chain may end at any CA in the file, even one whose issuer is revoked. So add those
		// issuers.
		for at := 0; at < len(shown); at++ {
			for _, ca := range cas {
				if !slices.ContainsFunc(shown, ca.Equal) && hasIssued(ca, shown[at]) {
					shown = append(shown, ca)
				}
			}
		}
		for _, list := range lists {
			if err := checkList(list, shown, slices.Concat(cas, shown), file); err != nil {
				return err
			}
		}
		return nil
	}
	return nil
}

// A serial number with more bits than this is random. It identifies one certificate, even if its CA has
// several keys.
const countedBits = 40

// checkList fails if the revocation list revokes a certificate of the chain. It also fails if the CA has not
// signed the list, since a revoked certificate may then be missing from it.
func checkList(list *x509.RevocationList, shown, cas []*x509.Certificate, file string) error {
	signer := slices.IndexFunc(cas, func(ca *x509.Certificate) bool {
		return isSameName(ca.Subject, list.Issuer) &&
			ca.CheckSignature(list.SignatureAlgorithm, list.RawTBSRevocationList, list.Signature) == nil
	})
	for _, one := range shown {
		isOne := func(it x509.RevocationListEntry) bool { return it.SerialNumber.Cmp(one.SerialNumber) == 0 }
		if !isSameName(one.Issuer, list.Issuer) {
			continue
		} else if signer < 0 {
			return fmt.Errorf("%s has a list of revoked certificates that its CA has not signed; copy it anew",
				file)
		} else if slices.ContainsFunc(list.RevokedCertificateEntries, isOne) &&
			(hasIssued(cas[signer], one) || one.SerialNumber.BitLen() > countedBits) && !hasIssued(one, one) {
			return errors.New("the node's certificate was revoked")
		}
	}
	return nil
}

// hasIssued reports whether the CA has issued the certificate. It checks the signature, since a CA and its
// successor may have the same name.
func hasIssued(ca, one *x509.Certificate) bool {
	return isSameName(ca.Subject, one.Issuer) &&
		ca.CheckSignature(one.SignatureAlgorithm, one.RawTBSCertificate, one.Signature) == nil
}

// isSameName compares two names regardless of string type and letter case, as in RFC 5280, section 7.1.
func isSameName(one, other pkix.Name) bool { return strings.EqualFold(one.String(), other.String()) }
