package quorate;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.ChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.cert.PKIXBuilderParameters;
import java.security.cert.PKIXCertPathChecker;
import java.security.cert.TrustAnchor;
import java.security.cert.X509CRL;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.CertPathTrustManagerParameters;
import javax.net.ssl.TrustManagerFactory;

/**
 * Reads the TLS files, and rejects certificates that a revocation list (CRL) in the CA file revokes. Outdated
 * lists still apply.
 */
final class Tls extends PKIXCertPathChecker {
    private static final int SEQUENCE = 0x30, OCTETS = 4, INTEGER = 2, OBJECT_ID = 6;
    private final CertificateFactory reader;
    private final List<X509CRL> crls = new ArrayList<>();
    private final List<X509Certificate> cas = new ArrayList<>();
    /**
     * The certificate that was checked last. Java checks a chain from its CA down, with a clone of this
     * checker.
     */
    private X509Certificate lastChecked;

    private Tls() throws GeneralSecurityException { reader = CertificateFactory.getInstance("X.509"); }

    static ChannelCredentials credentials(String ca, String cert, String key) {
        String file = ca;
        try {
            var tls = new Tls();
            var builder =
                TlsChannelCredentials.newBuilder().trustManager(tls.trust(read(ca)).getTrustManagers());
            if (cert == null) return builder.build();
            file = cert + " with " + key;
            return builder
                .keyManager(streamOf(read(cert)), streamOf(tls.pkcs8(read(cert), read(key)))).build();
        } catch (IOException | GeneralSecurityException | IllegalArgumentException error) {
            throw QuorateException.invalid("cannot read " + file + ": " + error).because(error);
        }
    }

    /** Reads a token, PEM or DER. Windows begins a text with a byte order mark, and may use UTF-16. */
    static byte[] read(String file) throws IOException {
        byte[] data = Files.readAllBytes(Path.of(file));
        // Both marks of UTF-16 begin with FE or FF, which UTF-8 never has.
        String text = new String(data, data.length > 0 && (data[0] & 0xff) >= 0xfe ? UTF_16 : UTF_8);
        if (text.indexOf(OBJECT_ID) >= 0) return data; // DER always has this byte, and text never does.
        if (text.contains("\0") || text.contains("\ufffd")) {
            throw new IOException("it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8");
        }
        return text.replaceFirst("^\ufeff", "").getBytes(UTF_8);
    }

    private static InputStream streamOf(byte[] data) { return new ByteArrayInputStream(data); }

    private static List<byte[]> blocks(byte[] pem, String label) {
        return Pattern.compile("-----BEGIN " + label + "-----([^-]*)").matcher(new String(pem, ISO_8859_1))
            .results().map(found -> Base64.getMimeDecoder().decode(found.group(1))).toList();
    }

    private List<X509Certificate> certificates(byte[] pemOrDer) throws GeneralSecurityException {
        var certificates = new ArrayList<X509Certificate>();
        var blocks = blocks(pemOrDer, "CERTIFICATE");
        // PEM text never contains this byte, and every CRL in DER does.
        if (!blocks.isEmpty() && new String(pemOrDer, ISO_8859_1).indexOf(OBJECT_ID) >= 0) {
            throw new GeneralSecurityException("it has a part in DER format, which must be in PEM format");
        }
        for (byte[] block : blocks.isEmpty() ? List.of(pemOrDer) : blocks) {
            certificates.add((X509Certificate) reader.generateCertificate(streamOf(block)));
        }
        return certificates;
    }

    private TrustManagerFactory trust(byte[] ca) throws GeneralSecurityException {
        var anchors = new HashSet<TrustAnchor>();
        cas.addAll(certificates(ca));
        for (var anchor : cas) anchors.add(new TrustAnchor(anchor, null));
        for (byte[] crl : blocks(ca, "X509 CRL")) crls.add((X509CRL) reader.generateCRL(streamOf(crl)));
        for (var list : crls) requireWholeChains(list);
        var rules = new PKIXBuilderParameters(anchors, null);
        rules.setRevocationEnabled(false); // Java's own check wants a fresh list from every CA.
        rules.addCertPathChecker(this);
        var factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(new CertPathTrustManagerParameters(rules));
        return factory;
    }

    /**
     * Refuses a CA whose issuer the file lacks, if the list may revoke that issuer or a CA above it. TLS
     * trusts such a CA without a look at its chain.
     */
    private void requireWholeChains(X509CRL list) throws GeneralSecurityException {
        var above = new HashSet<>(Set.of(list.getIssuerX500Principal()));
        boolean mayHaveTwoCasBelow = cas.stream().filter(ca -> above.contains(ca.getSubjectX500Principal()))
            .map(X509Certificate::getBasicConstraints).anyMatch(depth -> depth != 0 && depth != 1);
        if (list.getRevokedCertificates() == null || !mayHaveTwoCasBelow) return;
        for (var _ : cas) {
            for (var ca : cas) {
                if (above.contains(ca.getSubjectX500Principal())) above.add(ca.getIssuerX500Principal());
            }
        }
        for (var ca : cas) {
            if (above.contains(ca.getIssuerX500Principal())) continue;
            if (cas.stream().noneMatch(other -> hasIssued(other, ca))) {
                throw new GeneralSecurityException("it lacks the issuer of the CA "
                    + ca.getSubjectX500Principal() + ", so its list of revoked certificates may not reach "
                    + "that CA; add the rest of that CA's chain");
            }
        }
    }

    /**
     * Converts a SEC 1 or PKCS #1 key to PKCS #8, the only format that Java reads, by prefixing the
     * identifier of its algorithm.
     */
    private byte[] pkcs8(byte[] cert, byte[] key) throws GeneralSecurityException {
        var bare = blocks(key, "(?:EC|RSA) PRIVATE KEY");
        if (bare.isEmpty()) return key;
        byte[] publicKey = certificates(cert).get(0).getPublicKey().getEncoded();
        int start = publicKey[1] < 0 ? 2 + (publicKey[1] & 0x7f) : 2;
        byte[] algorithm = Arrays.copyOfRange(publicKey, start, start + 2 + publicKey[start + 1]);
        byte[] whole = der(SEQUENCE, der(INTEGER, new byte[1]), algorithm, der(OCTETS, bare.get(0)));
        return "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----\n"
            .formatted("PRIVATE KEY", Base64.getEncoder().encodeToString(whole)).getBytes(ISO_8859_1);
    }

    private static byte[] der(int tag, byte[]... parts) {
        int size = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var out = new ByteArrayOutputStream();
        out.write(tag);
        if (size > 127) out.write(size > 255 ? 0x82 : 0x81);
        if (size > 255) out.write(size >> 8);
        out.write(size);
        for (byte[] part : parts) out.writeBytes(part);
        return out.toByteArray();
    }

    @Override
    public void check(Certificate presented, Collection<String> extensions)
        throws CertPathValidatorException {
        var certificate = (X509Certificate) presented;
        if (lastChecked == null) checkIssuers(certificate, new ArrayList<>(cas));
        checkCrls(certificate);
        lastChecked = certificate;
    }

    /**
     * Checks the issuers above a certificate for revocation. A chain may begin at any CA in the file, and
     * Java checks neither that CA nor those above it.
     */
    private void checkIssuers(X509Certificate lower, List<X509Certificate> unchecked)
            throws CertPathValidatorException {
        for (var ca : List.copyOf(unchecked)) {
            if (hasIssued(ca, lower) && !hasIssued(ca, ca) && unchecked.remove(ca)) {
                checkCrls(ca);
                checkIssuers(ca, unchecked);
            }
        }
    }

    private void checkCrls(X509Certificate certificate) throws CertPathValidatorException {
        for (var list : crls) {
            if (!list.getIssuerX500Principal().equals(certificate.getIssuerX500Principal())) continue;
            // A revoked certificate may be missing from a list that someone else has made.
            if (Stream.concat(cas.stream(), Stream.ofNullable(lastChecked))
                .noneMatch(ca -> hasSigned(ca, list))) {
                throw new CertPathValidatorException(
                    "ca has a list of revoked certificates that its CA has not signed; copy it anew");
            }
            // A CA that has changed its key signs its lists with the new one, so only its name counts.
            if (list.isRevoked(certificate)) {
                throw new CertPathValidatorException("the node's certificate was revoked");
            }
        }
    }

    /**
     * Whether the CA has issued the certificate. Checks the signature, since a CA and its successor may have
     * the same name.
     */
    private static boolean hasIssued(X509Certificate ca, X509Certificate certificate) {
        if (!ca.getSubjectX500Principal().equals(certificate.getIssuerX500Principal())) return false;
        try {
            certificate.verify(ca.getPublicKey());
            return true;
        } catch (GeneralSecurityException otherKey) {
            return false;
        }
    }

    private static boolean hasSigned(X509Certificate ca, X509CRL list) {
        try {
            list.verify(ca.getPublicKey());
            return ca.getSubjectX500Principal().equals(list.getIssuerX500Principal());
        } catch (GeneralSecurityException otherKey) {
            return false;
        }
    }

    @Override
    public void init(boolean forward) { lastChecked = null; }

    @Override
    public boolean isForwardCheckingSupported() { return false; }

    @Override
    public Set<String> getSupportedExtensions() { return Set.of(); }
}
