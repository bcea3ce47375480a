import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;

/** Reads one name in DER from each line of a file, and prints the principal that Kafka gives it. Both are in hexadecimal. */
public final class Subjects {
  private Subjects() {}

  public static void main(String[] arguments) throws Exception {
    HexFormat hex = HexFormat.of();
    for (String line : Files.readAllLines(Path.of(arguments[0]))) {
      String name = new X500Principal(hex.parseHex(line)).getName();
      System.out.println(hex.formatHex(name.getBytes(StandardCharsets.UTF_8)));
    }
  }
}
