// Names the runtime: all that decides what the same code computes from the same input. `Math.sin`
// depends on the engine and the processor, and SQL's `sin` on the C library.

import { readFileSync } from 'node:fs';
import process from 'node:process';

export interface Runtime {
  /** Such as `Node.js 26.0.0 with SQLite 3.51.3 on linux x64 with glibc 2.36`. */
  readonly name: string;
  /** The name without the C library, which stored records may have in place of `name`. */
  readonly shortName: string;
}

let glibc: { readonly version: string | undefined } | undefined;

/** The runtime of this process. */
export function currentRuntime(): Runtime {
  const { node, bun, deno, sqlite } = process.versions;
  const engine = bun ? `Bun ${bun}` : deno ? `Deno ${deno}` : `Node.js ${node}`;
  const engines = sqlite ? `${engine} with SQLite ${sqlite}` : engine;
  return {
    name: `${engines} on ${platformName()}`,
    shortName: `${engines} on ${process.platform} ${process.arch}`,
  };
}

/** The operating system, the processor and, on Linux, where it is a choice, the C library. */
export function platformName(): string {
  const { platform, arch } = process;
  if (platform !== 'linux') return `${platform} ${arch}`;
  const version = glibcVersion();
  return `linux ${arch} with ${version === undefined ? 'musl' : `glibc ${version}`}`;
}

/** The name of a runtime in the characters that the objects of a backup may have in theirs. */
export function runtimeSlug(name: string): string {
  const words = name.toLowerCase().match(/[a-z\d]+/g) ?? [];
  return words.filter((word) => !['js', 'with', 'on'].includes(word)).join('-');
}

/** The version of glibc in this process; undefined with another C library. */
export function glibcVersion(): string | undefined {
  glibc ??= loadedGlibc() ?? { version: reportedGlibc() };
  return glibc.version;
}

/** Reads the version from the library's file. Undefined if that file does not tell. */
function loadedGlibc(): typeof glibc {
  try {
    const maps = readFileSync('/proc/self/maps', 'utf8');
    const path = /\/.*\/libc(?:\.so\.6|-[\d.]+\.so).*/.exec(maps)?.[0];
    if (path === undefined) return maps.includes('/ld-musl-') ? { version: undefined } : undefined;
    const bytes = readFileSync(path);
    const start = bytes.indexOf('GNU C Library ');
    const banner = bytes.toString('latin1', start, start + 256);
    const version = /release version (\d+(?:\.\d+)+)/.exec(banner)?.[1];
    return version === undefined ? undefined : { version };
  } catch {
    // The permission model forbids the read, or an update has replaced the file.
    return undefined;
  }
}

/** The last resort, because a report blocks until every worker thread has answered. */
function reportedGlibc(): string | undefined {
  const report: typeof process.report & { excludeNetwork?: boolean } = process.report;
  // Without this, the report does a reverse DNS look-up for every open connection.
  const { excludeNetwork = false } = report;
  report.excludeNetwork = true;
  try {
    const found = report.getReport() as {
      readonly header?: { readonly glibcVersionRuntime?: string };
    };
    return found.header?.glibcVersionRuntime;
  } finally {
    report.excludeNetwork = excludeNetwork;
  }
}
