// Usage: query.mjs SQL URL… Prints one line for each URL: the query's value, or the error.
import { createRequire } from "node:module";

// Unlike `import`, this looks in NODE_PATH.
const load = createRequire(import.meta.url);
const [sql, ...urls] = process.argv.slice(2);

for (const url of urls) {
  const isMysql = url.startsWith("mysql:");
  const pool = isMysql
    ? load("mysql2/promise").createPool(url)
    : new (load("pg").Pool)({ connectionString: url });
  try {
    const result = await pool.query(sql);
    const [row] = isMysql ? result[0] : result.rows;
    console.log(Object.values(row)[0]);
  } catch (error) {
    console.log(String(error));
  }
  await pool.end();
}
