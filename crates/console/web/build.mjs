// Builds the console into a folder. The same sources and packages give the same bytes.
//
// Usage: node build.mjs [FOLDER]   (default: ../dist)

import { createHash } from "node:crypto";
import { copyFile, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { gzipSync } from "node:zlib";

import { build } from "esbuild";

const MAX_GZIP_BYTES = 70_000;
const FILES = ["index.html", "app.js", "app.css", "icon.svg"];

process.chdir(import.meta.dirname);
const out = process.argv[2] ?? "../dist";

/** The licences of the packages that are in app.js. They ask for their text in each copy. */
async function licences() {
    const packages = ["preact", "@preact/signals"];
    const texts = await Promise.all(packages.map((name) => readFile(`node_modules/${name}/LICENSE`, "utf8")));
    const holders = texts.map(
        (text, index) => `${packages[index]}: ${/^.*copyright.*$/im.exec(text)[0].trim()}`,
    );
    const terms = texts[0].slice(texts[0].indexOf("Permission is hereby"));
    return `/*\nThis file contains:\n${holders.join("\n")}\n\nThe MIT License\n\n${terms.trim()}\n*/`;
}

await rm(out, { recursive: true, force: true });
await mkdir(out, { recursive: true });
await build({
    entryPoints: { app: "src/main.tsx" },
    outdir: out,
    bundle: true,
    loader: { ".md": "text" },
    minify: true,
    charset: "utf8",
    format: "iife",
    target: ["chrome109", "firefox115", "safari16.4"],
    legalComments: "none",
    footer: { js: await licences() },
    logLevel: "warning",
});
for (const file of ["index.html", "icon.svg"]) await copyFile(`src/${file}`, `${out}/${file}`);

let total = 0;
const hash = createHash("sha256");
for (const file of FILES) {
    const content = await readFile(`${out}/${file}`);
    hash.update(content);
    const size = gzipSync(content, { level: 9 }).length;
    total += size;
    console.log(`${file}: ${content.length} bytes, ${size} with gzip`);
}
await writeFile(`${out}/etag`, hash.digest("hex").slice(0, 16));
if (total > MAX_GZIP_BYTES) {
    console.error(
        `error: the console has ${total} bytes with gzip, and at most ${MAX_GZIP_BYTES} are allowed`,
    );
    process.exit(1);
}
