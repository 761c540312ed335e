import java.sql.DriverManager;
import java.sql.SQLException;

/** Usage: Query.java SQL URL… Prints one line for each URL: the query's value, or the error. */
class Query {
    public static void main(String[] args) {
        for (int i = 1; i < args.length; i++) {
            try (var connection = DriverManager.getConnection(args[i])) {
                var rows = connection.createStatement().executeQuery(args[0]);
                rows.next();
                System.out.println(rows.getString(1));
            } catch (SQLException error) {
                System.out.println(error.toString().replace('\n', ' '));
            }
        }
    }
}
