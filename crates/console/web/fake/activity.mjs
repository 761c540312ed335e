// A session that blocks another one. Clients choose their statements, so one looks like markup.

const statement = "update orders set note = '<img src=x onerror=alert(1)>' where id = 7";
const session = { user: "app", database: "app", application: "shop", seconds: 42, statement };

export const ACTIVITY = {
    nodes: [
        {
            node: "n1",
            is_primary: true,
            sessions: [
                { ...session, id: 41, client: "10.0.0.7:51234", state: "idle in transaction", blocked_by: [] },
                { ...session, id: 42, client: "10.0.0.8:40112", state: "active", blocked_by: [41] },
            ],
            statements: [{ database: "app", statement, calls: 120, seconds: 96, rows: 120 }],
        },
    ],
};
