package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.security.AlgorithmParameters;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.interfaces.ECKey;
import java.security.interfaces.EdECKey;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.ECParameterSpec;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Issuer of tokens for clients. It needs no connection. Immutable: each option returns a copy. */
public final class TokenSigner {
    /** Shortest secret that a gateway accepts. */
    private static final int SECRET_BYTES_MIN = 32;

    private static final Pattern PKCS8 = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]+)-----END PRIVATE KEY-----");

    private final Key key;
    private final String algorithm;
    private final ObjectNode header;
    private final ObjectNode claims;

    private TokenSigner(Key key, String algorithm, ObjectNode header, ObjectNode claims) {
        this.key = key;
        this.algorithm = algorithm;
        this.header = header;
        this.claims = claims;
    }

    /**
     * Signer with the secret of the gateways or of an {@link #app}. Text with a line break is the
     * content of a secret file, whose first secret signs.
     */
    public static TokenSigner ofSecret(String secret) {
        return ofSecret(secret.getBytes(StandardCharsets.UTF_8));
    }

    /** Signer with a secret of at least 32 bytes, or with the content of a secret file. */
    public static TokenSigner ofSecret(byte[] secret) {
        return of(new SecretKeySpec(SecretFile.first(secret, SECRET_BYTES_MIN), "HmacSHA256"), "HmacSHA256", "HS256");
    }

    /** Signer with a private key in PEM, in the unencrypted format PKCS #8. */
    public static TokenSigner ofPrivateKey(String pem) {
        Matcher block = PKCS8.matcher(pem);
        if (!block.find()) {
            throw new IllegalArgumentException("privateKey: no BEGIN PRIVATE KEY; convert the key with `openssl pkey`");
        }

        PKCS8EncodedKeySpec encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(block.group(1)));
        for (String type : List.of("RSA", "EC", "Ed25519")) {
            try {
                return ofPrivateKey(KeyFactory.getInstance(type).generatePrivate(encoded));
            } catch (GeneralSecurityException otherType) {
                // The next factory may read it.
            }
        }
        throw unsupported();
    }

    /** Signer with an RSA, P-256, P-384 or Ed25519 key. */
    public static TokenSigner ofPrivateKey(PrivateKey key) {
        if (key.getAlgorithm().equals("RSA")) {
            return of(key, "SHA256withRSA", "RS256");
        } else if (key instanceof EdECKey edwards && edwards.getParams().getName().equals("Ed25519")) {
            return of(key, "Ed25519", "EdDSA");
        } else if (isOnCurve(key, "secp256r1")) {
            return of(key, "SHA256withECDSAinP1363Format", "ES256");
        } else if (isOnCurve(key, "secp384r1")) {
            return of(key, "SHA384withECDSAinP1363Format", "ES384");
        }
        throw unsupported();
    }

    /** Pattern that matches exactly this text. Use it for every name that goes into a pattern. */
    public static String escapePattern(String text) {
        if (text.contains("{user}")) {
            throw new IllegalArgumentException("no pattern matches the text {user} itself");
        }
        return text.replace("\\", "\\\\").replace("*", "\\*");
    }

    /** ID of the key in a key set. */
    public TokenSigner keyId(String id) {
        return new TokenSigner(key, algorithm, Json.with(header, "kid", Objects.requireNonNull(id, "keyId")), claims);
    }

    /** App of the users. */
    public TokenSigner app(String app) {
        return with("app", app);
    }

    /** Audience of the tokens. */
    public TokenSigner audience(String audience) {
        return with("aud", audience);
    }

    /** Issuer of the tokens. */
    public TokenSigner issuer(String issuer) {
        return with("iss", issuer);
    }

    /** Token with which a user connects within 1 hour. */
    public String connection(String user) {
        return connection(user, Rights.defaults());
    }

    /** Token with which a user connects, with these rights. */
    public String connection(String user, Rights rights) {
        long now = System.currentTimeMillis();
        ObjectNode payload = Json.object().put("sub", Names.checked("user", user, 1, Names.USER_BYTES_MAX));
        // Without `iat`, a gateway refuses every token of a user who was once logged out.
        payload.put("iat", BigDecimal.valueOf(now, 3))
                .put("exp", Math.floorDiv(now + rights.ttl.toMillis() + 999, 1000));
        payload.<ObjectNode>setAll(claims).setAll(rights.claims);
        if (rights.policy != null) {
            payload.setAll(rights.policy.fields);
        }

        String signed = encode(header) + "." + encode(payload);
        return signed + "." + encode(sign(signed.getBytes(StandardCharsets.US_ASCII)));
    }

    /** Token with which a connected user subscribes to exactly this topic within 5 minutes. */
    public String subscription(String user, String topic) {
        return subscription(user, topic, TopicRights.defaults());
    }

    /** Token with which a connected user subscribes to this topic. It opens no connection. */
    public String subscription(String user, String topic, TopicRights rights) {
        String name = Names.checked("topic", topic, 1, Names.APP_TOPIC_BYTES_MAX);
        return connection(user, rights.rights.with("topic", name));
    }

    private TokenSigner with(String claim, String value) {
        return new TokenSigner(key, algorithm, header, Json.with(claims, claim, Objects.requireNonNull(value, claim)));
    }

    private byte[] sign(byte[] text) {
        try {
            if (key instanceof PrivateKey privateKey) {
                Signature signature = Signature.getInstance(algorithm);
                signature.initSign(privateKey);
                signature.update(text);
                return signature.sign();
            }

            Mac mac = Mac.getInstance(algorithm);
            mac.init(key);
            return mac.doFinal(text);
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("this JVM can't sign with " + algorithm, error);
        }
    }

    private static TokenSigner of(Key key, String algorithm, String name) {
        return new TokenSigner(key, algorithm, Json.object().put("alg", name).put("typ", "JWT"), Json.object());
    }

    private static boolean isOnCurve(PrivateKey key, String curve) {
        try {
            AlgorithmParameters parameters = AlgorithmParameters.getInstance("EC");
            parameters.init(new ECGenParameterSpec(curve));
            if (!(key instanceof ECKey elliptic)) {
                return false;
            }

            ECParameterSpec expected = parameters.getParameterSpec(ECParameterSpec.class);
            return elliptic.getParams().getCurve().equals(expected.getCurve());
        } catch (GeneralSecurityException unknownCurve) {
            return false;
        }
    }

    private static IllegalArgumentException unsupported() {
        return new IllegalArgumentException("privateKey: gateways accept only RSA, P-256, P-384 and Ed25519");
    }

    private static String encode(ObjectNode part) {
        return encode(Json.write(part).getBytes(StandardCharsets.UTF_8));
    }

    private static String encode(byte[] bytes) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
    }
}
