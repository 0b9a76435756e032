import java.util.List;
import quorate.Option;
import quorate.Quorate;
import quorate.UpgradeNeededException;

/** Does the same as main.go. */
public class Upgrading {
    public static void main(String[] arguments) {
        try (var client = Quorate.connect(System.getenv("QUORATE_URL"))) {
            var purse = client.machine("purse", String.class, Integer.class, Option.kind("Purse:2"));
            try {
                purse.ask("amount", List.of());
            } catch (UpgradeNeededException error) {
                System.out.println("refused");
            }
            System.out.println(purse.ask("amount", List.of(), Option.autoUpgrade(true)));
        }
    }
}
