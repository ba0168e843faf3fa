// Finds the copy of Kommander that a user's module imports, if that is not the running copy. A node
// and its services must come from one copy, because machines are recognized by identity, and a
// project chooses its release in its own package.json. So a command that loads a module hands over
// to the project's copy. It does so before it reads any other option, since only the project's
// release may know that option.

import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { readWrittenText } from '../net/index.ts';
import { nameAmong } from './input/spellings.ts';
import { type Environment, plainText } from './input/variables.ts';
import { parseWrittenObject } from './input/written-object.ts';

const commandsWithModule: readonly string[] = ['serve', 'freeze'];

export interface ProjectCopy {
  readonly folder: string;
  readonly release: string;
  /** The script of its command. Undefined if the installation has left that out. */
  readonly entryFile: string | undefined;
}

/** Undefined if the module imports this very copy, or finds none, as a bundle does. */
export function projectCopyOf(module: string): ProjectCopy | undefined {
  const manifestFile = unlessFailing(() =>
    realpathSync(createRequire(realpathSync(module)).resolve('kommander/package.json')),
  );
  if (manifestFile === undefined) return undefined;
  const folder = dirname(manifestFile);
  if (folder === realpathSync(join(import.meta.dirname, '../..'))) return undefined;
  const { version, bin } = JSON.parse(readFileSync(manifestFile, 'utf8')) as {
    readonly version: string;
    readonly bin?: { readonly kommander?: string };
  };
  const entryFile = bin?.kommander && join(folder, bin.kommander);
  return {
    folder,
    release: version,
    entryFile: entryFile && existsSync(entryFile) ? entryFile : undefined,
  };
}

/**
 * The copy that should run a command line in place of this one.
 *
 * @param words the arguments after the name of the program
 */
export function copyToRun(
  words: readonly string[],
  environment: Environment,
): (ProjectCopy & { readonly command: string; readonly entryFile: string }) | undefined {
  const text = { type: 'string' } as const;
  const { values, positionals } = parseArgs({
    args: [...words],
    options: { machines: text, config: text, output: text, url: text, profile: text },
    strict: false,
  });
  const [command = '', ...others] = positionals;
  if (!commandsWithModule.includes(command)) return undefined;
  // The values of flags that are not listed above are among these words too, so the module is
  // recognized by its extension.
  const argument = others.find((word) => /\.[cm]?[jt]sx?$/.test(word) && isFile(word));
  const module = argument ?? (command === 'serve' ? servedModule(values, environment) : undefined);
  const copy = module === undefined ? undefined : projectCopyOf(module);
  if (copy?.entryFile === undefined) return undefined;
  return { ...copy, command, entryFile: copy.entryFile };
}

/** The option `machines`, from the same sources as in `readServeOptions`. */
function servedModule(
  flags: { readonly machines?: unknown; readonly config?: unknown },
  environment: Environment,
): string | undefined {
  const named =
    flags.machines ??
    environment.KOMMANDER_MACHINES ??
    machinesIn(flags.config ?? environment.KOMMANDER_CONFIG);
  return typeof named === 'string' ? plainText(named) : undefined;
}

function machinesIn(configFile: unknown): unknown {
  // A pipe is not read here, because the command could not read it a second time.
  if (typeof configFile !== 'string' || !isFile(configFile)) return undefined;
  const settings = unlessFailing(() => parseWrittenObject(readWrittenText(configFile), configFile));
  const isMachines = (key: string): boolean =>
    nameAmong(['machines'], key.replace(/^KOMMANDER_/, '')) !== undefined;
  return Object.entries(settings ?? {}).find(([key]) => isMachines(key))?.[1];
}

function isFile(path: string): boolean {
  return unlessFailing(() => statSync(path).isFile()) === true;
}

/**
 * Ignores an error, because the command hits the same missing or faulty file again, and then says
 * what is wrong.
 */
function unlessFailing<Result>(attempt: () => Result): Result | undefined {
  try {
    return attempt();
  } catch {
    return undefined;
  }
}
