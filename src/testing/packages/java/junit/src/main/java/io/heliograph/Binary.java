package io.heliograph;

import java.io.IOException;
import java.net.JarURLConnection;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Locale;

/** Finds the heliograph binary. */
public final class Binary {
    private static Path unpacked;

    private Binary() {}

    /**
     * The path in HELIOGRAPH_BIN, else the binary of this jar, else its name for the PATH. The
     * jar's is unpacked once, into ~/.cache/heliograph or below XDG_CACHE_HOME.
     */
    public static synchronized Path path() {
        var named = variable("HELIOGRAPH_BIN", null);
        if (named != null) {
            return Path.of(named);
        }
        var packed = Binary.class.getResource("bin/" + platform() + "/heliograph");
        if (packed == null) {
            return Path.of("heliograph");
        }
        if (unpacked == null) {
            try {
                unpacked = unpack(packed);
            } catch (IOException error) {
                throw new HeliographException("cannot unpack the heliograph binary (" + error
                        + "): name a writable directory in XDG_CACHE_HOME", error);
            }
        }
        return unpacked;
    }

    /** Such as linux-x86_64 or macos-aarch64. */
    static String platform() {
        var system = System.getProperty("os.name").toLowerCase(Locale.ROOT);
        var processor = System.getProperty("os.arch");
        return system.replace("mac os x", "macos") + "-" + processor.replace("amd64", "x86_64");
    }

    private static Path unpack(URL packed) throws IOException {
        if (!(packed.openConnection() instanceof JarURLConnection jar)) {
            throw new HeliographException(packed + " is not in a jar: set HELIOGRAPH_BIN");
        }
        var entry = jar.getJarEntry();
        var cache = variable("XDG_CACHE_HOME", System.getProperty("user.home") + "/.cache");
        var build = "%08x-%x".formatted(entry.getCrc(), entry.getSize());
        var binary = Path.of(cache, "heliograph", build, "heliograph").toAbsolutePath();
        if (Files.isExecutable(binary) && Files.size(binary) == entry.getSize()) {
            return binary;
        }
        // Other JVMs may be doing the same, and must never run half a file.
        var part = Files.createTempFile(Files.createDirectories(binary.getParent()), null, null);
        try (var bytes = jar.getInputStream()) {
            Files.copy(bytes, part, StandardCopyOption.REPLACE_EXISTING);
            Files.setPosixFilePermissions(part, PosixFilePermissions.fromString("rwxr-xr-x"));
            return Files.move(part, binary, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(part);
        }
    }

    private static String variable(String name, String otherwise) {
        var value = System.getenv(name);
        return value == null || value.isEmpty() ? otherwise : value;
    }
}
