// Usage: load.mjs DRIVER URL MARK ASK. Like load.py, with the pools of node-postgres, Knex and mysql2.
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

// Unlike `import`, this looks in NODE_PATH.
const load = createRequire(import.meta.url);
const [driver, url, mark, ask] = process.argv.slice(2);
const INSERT = "insert into moves (driver, number) values";
const DEFAULT_POOL_SIZE = 10;
const PAUSE_MS = 20;

function postgres() {
  // On a busy machine, ten rounds and a switchover outlast the 10 s after which an idle connection is closed.
  const pool = new (load("pg").Pool)({ connectionString: url, idleTimeoutMillis: 0 });
  return {
    take: () => pool.connect(),
    ask: async (connection) => (await connection.query({ name: "ask", text: ask })).rows[0],
    insert: (connection, values) => connection.query(`${INSERT} ($1, $2)`, values),
  };
}

function mysql() {
  // A busy machine can need more than the default 10 s for the logins of all drivers.
  const pool = load("mysql2/promise").createPool({ uri: url, connectTimeout: 60_000 });
  return {
    take: () => pool.getConnection(),
    ask: async (connection) => (await connection.query(ask))[0][0],
    insert: (connection, values) => connection.execute(`${INSERT} (?, ?)`, values),
  };
}

async function knex() {
  const database = load("knex")({ client: "pg", connection: url, pool: { min: 1, max: 1 } });
  await database.raw(mark.replace("INDEX", 0));
  for (let number = 0; ; number++) {
    const answer = await database.transaction(async (transaction) => {
      await transaction("moves").insert({ driver, number });
      await sleep(PAUSE_MS);
      return (await transaction.raw(ask)).rows[0];
    });
    console.log(Object.values(answer)[0]);
    await sleep(PAUSE_MS);
  }
}

if (driver === "knex") await knex();
const database = driver === "mysql2" ? mysql() : postgres();
for (let turn = 0, number = 0; ; turn++) {
  const taken = await Promise.all(Array.from({ length: turn % 10 ? 1 : DEFAULT_POOL_SIZE }, database.take));
  for (const [index, connection] of taken.entries()) {
    if (turn === 0) await connection.query(mark.replace("INDEX", index));
    const isTransaction = number % 2 === 1;
    if (isTransaction) await connection.query("begin");
    const [answer] = Object.values(await database.ask(connection));
    await database.insert(connection, [driver, number++]);
    await sleep(PAUSE_MS);
    if (isTransaction) await connection.query("commit");
    console.log(String(answer));
    connection.release();
  }
  await sleep(PAUSE_MS);
}
