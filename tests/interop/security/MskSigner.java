// Prints what AWS's library for Java sends with AWS_MSK_IAM, and then its token for OAUTHBEARER.
// Arguments: the broker's host, and the time of each signature. The key is in the environment.
import java.time.*;
import java.time.format.DateTimeFormatter;
import java.util.*;
import java.util.concurrent.Callable;
import javax.security.auth.callback.Callback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.mockito.Mockito;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler;
import software.amazon.msk.auth.iam.internals.*;

public class MskSigner {
    public static void main(String[] arguments) throws Exception {
        printAt(arguments[1], () -> {
            var key = EnvironmentVariableCredentialsProvider.create().resolveCredentials();
            var request = AuthenticationRequestParams.create(arguments[0], key, "java");
            return new String(new AWS4SignedPayloadGenerator().signedPayload(request));
        });
        printAt(arguments[2], () -> {
            var handler = new IAMOAuthBearerLoginCallbackHandler();
            handler.configure(Map.of(), "OAUTHBEARER", List.of());
            var callback = new OAuthBearerTokenCallback();
            handler.handle(new Callback[] {callback});
            return callback.token().value();
        });
    }

    // The library takes no clock, so this stops the system's.
    static void printAt(String date, Callable<String> signer) throws Exception {
        var now = DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX").parse(date, Instant::from);
        var stopped = Clock.fixed(now, ZoneOffset.UTC);
        try (var clock = Mockito.mockStatic(Clock.class, Mockito.CALLS_REAL_METHODS);
                var instant = Mockito.mockStatic(Instant.class, Mockito.CALLS_REAL_METHODS)) {
            clock.when(Clock::systemUTC).thenReturn(stopped);
            instant.when(Instant::now).thenReturn(now);
            System.out.println(signer.call());
        }
    }
}
