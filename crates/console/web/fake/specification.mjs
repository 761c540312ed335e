// Settings in states that a real cluster has only for a moment.

const setting = {
    pending: [],
    drift: {},
    default: null,
    allowed: "a text",
    choices: [],
    help: "what it means",
};

export const SPECIFICATION = {
    rollout: { revision: 2, step: null, away: [], rolled_back: null },
    settings: [
        { key: "engine.parameters.max_connections", value: "300", source: "specification", pending: ["n1"] },
        {
            key: "engine.parameters.work_mem",
            value: '"8MB"',
            source: "file",
            drift: { n3: "64MB (ALTER SYSTEM)" },
        },
    ].map((own) => ({ ...setting, effect: "database", ...own })),
    history: [
        {
            revision: 2,
            at_ms: Date.now(),
            actor: "deploy",
            summary: "engine.parameters.max_connections = 300",
        },
    ],
};
