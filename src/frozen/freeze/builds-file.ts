// Reads and writes `builds.json`, in which `kommander freeze` keeps a service's builds (bundled
// versions) and a head, the item that names the current one. See `../builds/format.ts`.

import * as v from 'valibot';
import { type Build, type BuildsFile, checksumOf, type Head } from '../builds/format.ts';
import { asStored } from '../hashes.ts';

export const buildsName = 'builds.json';

const id = v.pipe(v.string(), v.regex(/^[\da-f]{16}$/));
const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const headSchema = v.object({
  current: id,
  serial: count,
  earlier: v.array(id),
  first: v.optional(id),
  module: v.string(),
  migrationsFolder: v.optional(v.string()),
  place: v.optional(v.string()),
  sources: v.record(v.string(), v.string()),
  tokenHashes: v.optional(v.record(v.string(), v.string())),
});
const buildSchema = v.object({
  id,
  version: v.optional(count),
  hasFolder: v.boolean(),
  migrations: v.array(
    v.object({
      name: v.string(),
      hash: v.string(),
      serial: count,
      sql: v.optional(v.string()),
      build: v.optional(id),
      before: v.optional(id),
      replaces: v.optional(v.array(v.string())),
    }),
  ),
  imports: v.array(v.pipe(v.string(), v.regex(/^kommander(?:\/[a-z]+)*$/))),
  made: v.object({ esbuild: v.string(), code: v.string(), inputs: v.string() }),
  checksum: v.string(),
  places: v.object({ files: v.array(v.string()), lines: v.array(count) }),
  text: v.string(),
});

/**
 * Also reads the result of a Git merge, with or without conflict markers.
 * @returns undefined if the text is not as it was written
 */
export function parseBuilds(text: string): BuildsFile | undefined {
  const stored = asStored(text);
  const lines = stored.split('\n').filter((line) => line.startsWith('{'));
  const items = jsonIn(stored) ?? jsonIn(`[${lines.join('')}null]`);
  if (!Array.isArray(items) || !items.some((item) => v.is(headSchema, item))) return undefined;
  const isIntact = (item: unknown): boolean =>
    item === null ||
    v.is(headSchema, item) ||
    (v.is(buildSchema, item) && item.checksum === checksumOf(item));
  return items.every(isIntact) ? (items as BuildsFile) : undefined;
}

function jsonIn(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** The builds are sorted, so that a build stays on its line while others come and go. */
export function buildsText(head: Head, builds: Iterable<Build>): string {
  const sorted = [...builds].sort((one, other) => (one.id < other.id ? -1 : 1));
  return `[\n${[head, ...sorted].map((item) => `${JSON.stringify(item)},\n`).join('')}null]\n`;
}
