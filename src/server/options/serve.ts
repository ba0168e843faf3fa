// Reads the options of `kommander serve` from flags, variables and a file, fills in the defaults
// that depend on other options, and refuses combinations that contradict each other or have no
// effect. `serve-table.ts` declares the options.

import { join, parse } from 'node:path';
import { must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import type { Endpoint } from '../../index.ts';
import { checkDirectory, readWrittenText } from '../../net/index.ts';
import {
  hostOptionsAt,
  ownPosition,
  type Position,
  positionsOf,
  shiftedEndpoint,
} from '../../supervisor/index.ts';
import { nameAmong } from '../input/spellings.ts';
import { checkVariables, clientVariables, plainText } from '../input/variables.ts';
import { parseWrittenObject } from '../input/written-object.ts';
import { addressProblem } from './addresses.ts';
import { backupAccessTable } from './backup.ts';
import { clusterOptionsOf, clusterProblem } from './cluster.ts';
import {
  addDevelopmentDefaults,
  defaultListen,
  hasUnaskedPort,
  machinesProblem,
} from './machines.ts';
import { serveOptionTable } from './serve-table.ts';
import {
  badOptions,
  checkOptions,
  flagOf,
  type GivenOption,
  type OptionRow,
  type OptionsOf,
  variableOf,
} from './table.ts';
import { isIdList } from './values.ts';

/**
 * What a server needs to know; checked and complete. Combinations of security options are checked
 * in `serve/security.ts`.
 */
export type ServeOptions = OptionsOf<typeof serveOptionTable> & {
  readonly listen: Endpoint;
  readonly advertise: Endpoint;
  /** Nobody has asked for the port at `listen`. */
  readonly isPortUnasked?: true;
};

export interface OptionSources {
  /** Flags as given, by camelCase name; `config` among them. */
  readonly flags: Readonly<Record<string, string | boolean | undefined>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Makes `--members` required, for a command that can only prepare an initial member. */
  readonly needsMembers?: true;
  /** Reads the config file; default: the file system. */
  readonly readText?: (path: string) => string;
}

const configName = 'config';
const help = 'kommander serve --help';

/**
 * Gathers and checks the options. A flag wins over a variable, and a variable over the file.
 * Nothing unknown is ignored: it may be a misspelt option. With `--nodes`, the result is for the
 * node of this process, or else for the first one.
 *
 * @throws INVALID_OPTION the message names every bad option, its value, where it came from, and
 *   what is valid
 */
export function readServeOptions(sources: OptionSources): ServeOptions {
  const { flags, environment, readText = readWrittenText } = sources;
  const rows: readonly (readonly [string, OptionRow])[] = Object.entries(serveOptionTable);
  const variables = [...rows.map(([name]) => name), configName].map(variableOf);
  checkVariables(environment, [...variables, ...Object.values(clientVariables)]);
  const configPath = flags[configName]?.toString() ?? environment[variableOf(configName)];
  const given =
    configPath === undefined ? new Map<string, GivenOption>() : givenInFile(configPath, readText);
  for (const [name, { value: kind }] of rows) {
    const inFile = given.get(name);
    if (kind.isSecret && inFile !== undefined) throw secretInFile(name, inFile);
    const flag = kind.isSecret ? undefined : flags[name];
    const variable = environment[variableOf(name)];
    if (flag !== undefined) given.set(name, { value: flag, origin: flagOf(name) });
    else if (variable !== undefined) given.set(name, { value: variable, origin: variableOf(name) });
    const option = given.get(name);
    if (typeof option?.value !== 'string' || kind.isVerbatim) continue;
    given.set(name, { ...option, value: plainText(option.value) });
  }
  addDevelopmentDefaults(given);
  const options = withDerivedDefaults(checkOptions(serveOptionTable, given, help));
  if (sources.needsMembers && options.members === undefined)
    throw badOptions([{ name: 'members', problem: '--members is required' }], help);
  validateCombinations(options, given);
  if (hasUnaskedPort(given)) return { ...options, isPortUnasked: true };
  if (options.nodes === undefined) return options;
  const position = ownPosition(environment);
  if (position === undefined)
    return optionsAtPosition(options, must(positionsOf(options.nodes)[0], 'there is a node'));
  const nodeOptions = { ...optionsAtPosition(options, position), stopWithParent: true };
  validateCombinations(nodeOptions, given);
  return nodeOptions;
}

/** With `--nodes`: the options of one node. It has its own TLS files if they are named after it. */
function optionsAtPosition(options: ServeOptions, position: Position): ServeOptions {
  const nodeOptions = hostOptionsAt(options, position);
  const ownFile = (path: string | undefined): string | undefined => {
    const parts = parse(path ?? '');
    return parts.name === options.nodeId ? join(parts.dir, nodeOptions.nodeId + parts.ext) : path;
  };
  return {
    ...nodeOptions,
    http: shiftedEndpoint(options.http, position.index, 'http'),
    tlsCertificate: ownFile(options.tlsCertificate),
    tlsKey: ownFile(options.tlsKey),
  };
}

/** A key may also be spelt as the flag or the variable. */
function givenInFile(path: string, readText: (path: string) => string): Map<string, GivenOption> {
  const names = Object.keys(serveOptionTable);
  const given = new Map<string, GivenOption>();
  for (const [key, value] of Object.entries(readConfig(path, readText))) {
    const name = nameAmong(names, key.replace(/^KOMMANDER_/, '')) ?? key;
    const origin = `"${key}" in ${path}`;
    const earlier = given.get(name);
    if (earlier !== undefined) {
      const problem = `${origin}: it is the same option as ${earlier.origin}: leave one of them out`;
      throw badOptions([{ name, problem }], help);
    }
    given.set(name, { value, origin });
  }
  return given;
}

function secretInFile(name: string, { origin }: GivenOption): KommanderError {
  const problem = `${origin}: a secret does not belong there: use a file of its own (${flagOf(name)}-file), or ${variableOf(name)}`;
  return badOptions([{ name, problem }], help);
}

/** Checks what depends on several options. */
function validateCombinations(
  options: ServeOptions,
  given: ReadonlyMap<string, GivenOption>,
): void {
  const { wal, data } = options;
  const contradiction = clusterProblem(options, (name) => {
    const flag = flagOf(name);
    const origin = given.get(name)?.origin ?? flag;
    return origin === flag ? flag : `${flag} (${origin})`;
  });
  if (contradiction !== undefined) throw badOptions([contradiction], help);
  const misleading = machinesProblem(options, given) ?? addressProblem(options, given);
  if (misleading !== undefined) throw badOptions([misleading], help);
  if (options.partitionsMin && !options.splitBytes && !options.splitWritesPerSecond) {
    const problem =
      '--partitions-min has no effect without --split-bytes or --split-writes-per-second';
    throw badOptions([{ name: 'partitionsMin', problem }], help);
  }
  for (const name of [
    'backupKeep',
    'backupInterval',
    'backupHeldBytesMax',
    'backupSse',
    'backupSseKmsKeyId',
  ] as const) {
    if (options[name] === undefined || options.backupTo !== undefined) continue;
    const problem = `${flagOf(name)} has no effect without --backup-to`;
    throw badOptions([{ name, problem }], help);
  }
  // Without `--backup-to`, these options are tolerated as environment variables, because the
  // commands that read a backup use the same variables.
  for (const name of options.backupTo === undefined ? Object.keys(backupAccessTable) : []) {
    if ((given.get(name)?.origin ?? variableOf(name)) === variableOf(name)) continue;
    const problem = `${flagOf(name)} has no effect without --backup-to`;
    throw badOptions([{ name, problem }], help);
  }
  if (wal === 'memory' && options.workerThread) {
    const problem = '--worker-thread needs a log on disk, and does not work with --wal memory';
    throw badOptions([{ name: 'workerThread', problem }], help);
  }
  if (wal !== 'memory' && data === undefined) {
    const withWal = wal === undefined ? '' : ` with --wal ${wal}`;
    const problem = `--data is required${withWal}: the directory of the durable log`;
    throw badOptions([{ name: 'data', problem }], help);
  }
  if (wal !== 'memory' && data !== undefined) checkDirectory(data, 'data');
  clusterOptionsOf(options);
}

/** Fills in the defaults that depend on other options. */
function withDerivedDefaults(checked: OptionsOf<typeof serveOptionTable>): ServeOptions {
  const listed =
    checked.members === undefined || isIdList(checked.members)
      ? undefined
      : Object.entries(checked.members).find(([id]) => id === checked.nodeId)?.[1];
  const listen = checked.listen ?? listed ?? defaultListen;
  return { ...checked, listen, advertise: checked.advertise ?? listed ?? listen };
}

function readConfig(
  path: string,
  readText: (path: string) => string,
): Readonly<Record<string, unknown>> {
  const fail = (problem: string, cause?: unknown): KommanderError =>
    usageError(`--config: ${path} ${problem}`, { option: configName, value: path }, cause);
  try {
    return parseWrittenObject(readText(path), path);
  } catch (error) {
    if (error instanceof SyntaxError) throw fail(error.message);
    throw fail(`cannot be read: ${messageOf(error)}`, error);
  }
}
