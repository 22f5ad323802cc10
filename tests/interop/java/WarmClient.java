// Runs other programs in this JVM, so that each finds Kafka's client already compiled. Each line
// of the input has the name of a class and its arguments.

import java.util.Arrays;
import java.util.Scanner;

public final class WarmClient {
    public static void main(String[] args) throws Exception {
        var input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            Object arguments = Arrays.copyOfRange(words, 1, words.length);
            Class.forName(words[0]).getMethod("main", String[].class).invoke(null, arguments);
        }
    }
}
