import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.util.ArrayList;

/** Usage: Load.java DRIVER URL MARK ASK. Like load.py, with JDBC and HikariCP. */
class Load {
    static final String INSERT = "insert into moves (driver, number) values (?, ?)";
    static final int DEFAULT_POOL_SIZE = 10;
    static final int PAUSE_MS = 20;
    static final int PATIENCE_MS = 60_000;

    public static void main(String[] args) throws Exception {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        var pool = new HikariDataSource();
        pool.setJdbcUrl(args[1]);
        // On a busy machine, the first TLS handshake of a new JVM takes longer than a connection may, and
        // a switchover longer than the 5 s after which the pool gives up a connection that it checks.
        pool.setInitializationFailTimeout(PATIENCE_MS);
        pool.setValidationTimeout(PATIENCE_MS);
        pool.setConnectionTimeout(2 * PATIENCE_MS);
        for (int turn = 0, number = 0; ; turn++) {
            var taken = new ArrayList<Connection>();
            for (int index = 0; index < (turn % 10 == 0 ? DEFAULT_POOL_SIZE : 1); index++) {
                var connection = pool.getConnection();
                taken.add(connection);
                if (turn == 0) connection.createStatement().execute(args[2].replace("INDEX", "" + index));
                System.out.println(write(connection, args[3], args[0], number++));
            }
            for (var connection : taken) connection.close();
            Thread.sleep(PAUSE_MS);
        }
    }

    static String write(Connection connection, String ask, String driver, int number) throws Exception {
        connection.setAutoCommit(number % 2 == 0);
        try (var asking = connection.prepareStatement(ask);
                var insert = connection.prepareStatement(INSERT)) {
            var rows = asking.executeQuery();
            rows.next();
            var answer = rows.getString(1);
            insert.setString(1, driver);
            insert.setInt(2, number);
            insert.executeUpdate();
            Thread.sleep(PAUSE_MS);
            if (!connection.getAutoCommit()) connection.commit();
            return answer;
        }
    }
}
