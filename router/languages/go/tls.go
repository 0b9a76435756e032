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
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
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
		if err := trustCAs(config, file("ca")); err != nil {
			return nil, err
		}
	}
	if file("cert")+file("key") != "" {
		cert, certErr := readFile(file("cert"))
		key, keyErr := readFile(cmp.Or(file("key"), file("cert")))
		pair, err := tls.X509KeyPair(cert, key)
		if err = cmp.Or(certErr, keyErr, err); err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(config), nil
}

var errNotText = errors.New("it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8")

// readFile reads a token or PEM. With errNotText it still returns the content, which may be DER.
func readFile(name string) ([]byte, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	// UTF-32, and UTF-16 without a mark, often decode without an error, but to text with zero bytes.
	if err != nil || !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		return text, &os.PathError{Op: "read", Path: name, Err: errNotText}
	}
	return text, nil
}

// trustCAs makes config accept certificates that the CAs in a file have signed, unless a revocation list
// (CRL) in that file revokes them. Outdated lists still apply.
func trustCAs(config *tls.Config, file string) error {
	text, err := readFile(file)
	config.RootCAs = x509.NewCertPool()
	if ca, derErr := x509.ParseCertificate(text); derErr == nil {
		config.RootCAs.AddCert(ca)
	} else if !config.RootCAs.AppendCertsFromPEM(text) {
		return cmp.Or(err, fmt.Errorf("%s has no certificate", file))
	} else if bytes.IndexByte(text, asn1.TagOID) >= 0 {
		// PEM text never contains this byte, and every CRL in DER does.
		return fmt.Errorf("%s has a part in DER format, which must be in PEM format", file)
	} else if err != nil {
		return err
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
	for _, list := range lists {
		if ca := brokenChain(list, cas); ca != nil {
			return fmt.Errorf("%s lacks the issuer of the CA %q, so its list of revoked certificates may not "+
				"reach that CA; add the rest of that CA's chain", file, ca.Subject.CommonName)
		}
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		chain := slices.Concat(state.VerifiedChains...)
		// A verified chain may end at any CA in the file, even one whose issuer is revoked. So add those
		// issuers.
		for i := 0; i < len(chain); i++ {
			for _, ca := range cas {
				if !slices.ContainsFunc(chain, ca.Equal) && hasIssued(ca, chain[i]) {
					chain = append(chain, ca)
				}
			}
		}
		for _, list := range lists {
			if err := checkCRL(list, chain, slices.Concat(cas, chain), file); err != nil {
				return err
			}
		}
		return nil
	}
	return nil
}

// brokenChain returns a CA whose issuer is not among cas, if the list may revoke that issuer or a CA above
// it. TLS trusts such a CA without a look at its chain.
func brokenChain(list *x509.RevocationList, cas []*x509.Certificate) *x509.Certificate {
	mayHaveTwoCAsBelow := func(ca *x509.Certificate) bool {
		return isSameName(ca.Subject, list.Issuer) && !ca.MaxPathLenZero && ca.MaxPathLen != 1
	}
	if len(list.RevokedCertificateEntries) == 0 || !slices.ContainsFunc(cas, mayHaveTwoCAsBelow) {
		return nil
	}
	above := []pkix.Name{list.Issuer}
	isAbove := func(name pkix.Name) bool {
		return slices.ContainsFunc(above, func(other pkix.Name) bool { return isSameName(name, other) })
	}
	for range cas {
		for _, ca := range cas {
			if isAbove(ca.Subject) && !isAbove(ca.Issuer) {
				above = append(above, ca.Issuer)
			}
		}
	}
	for _, ca := range cas {
		issuesIt := func(other *x509.Certificate) bool { return hasIssued(other, ca) }
		if !isAbove(ca.Issuer) && !slices.ContainsFunc(cas, issuesIt) {
			return ca
		}
	}
	return nil
}

// checkCRL fails if the revocation list revokes a certificate of the chain. It also fails if the CA has not
// signed the list, since a revoked certificate may then be missing from it. The list applies to every
// CA with its issuer's name, because a CA that has changed its key signs its lists with the new one.
func checkCRL(list *x509.RevocationList, chain, cas []*x509.Certificate, file string) error {
	isSigned := slices.ContainsFunc(cas, func(ca *x509.Certificate) bool {
		return isSameName(ca.Subject, list.Issuer) &&
			ca.CheckSignature(list.SignatureAlgorithm, list.RawTBSRevocationList, list.Signature) == nil
	})
	for _, cert := range chain {
		revokesCert := func(entry x509.RevocationListEntry) bool {
			return entry.SerialNumber.Cmp(cert.SerialNumber) == 0
		}
		if !isSameName(cert.Issuer, list.Issuer) {
			continue
		} else if !isSigned {
			return fmt.Errorf("%s has a list of revoked certificates that its CA has not signed; copy it anew",
				file)
		} else if slices.ContainsFunc(list.RevokedCertificateEntries, revokesCert) && !hasIssued(cert, cert) {
			return errors.New("the node's certificate was revoked")
		}
	}
	return nil
}

// hasIssued reports whether the CA has issued the certificate. It checks the signature, since a CA and its
// successor may have the same name.
func hasIssued(ca, cert *x509.Certificate) bool {
	return isSameName(ca.Subject, cert.Issuer) &&
		ca.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil
}

// isSameName compares two names regardless of string type and letter case, as in RFC 5280, section 7.1.
func isSameName(a, b pkix.Name) bool { return strings.EqualFold(a.String(), b.String()) }
