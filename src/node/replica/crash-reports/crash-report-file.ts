// The file format of crash reports (docs/internals/stored-formats.md#crash-reports): one JSON
// object per line. The first line identifies the replica, and the second has the core's state
// before the recorded inputs. Then follow one line per input, the state after them, and a checksum,
// which reveals truncated or changed files. "Evidence" is the former name of crash reports; it
// remains in the format's name, the file names and the error code.

import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { KommanderError } from '../../../base/errors.ts';
import { isObject } from '../../../base/plain-object.ts';
import { removePathSync } from '../../../ports/file-system.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { CoreConfig, CoreState } from '../../../raft/recording/core-state.ts';
import type {
  CoreRecord,
  RecordedCycle,
  RecordedStep,
} from '../../../raft/recording/recording-reader.ts';
import type { ReplicaId } from '../../../raft/types.ts';

/** The last inputs of a replica's core and, if it stopped, the reason. Plain JSON values. */
export interface CrashReport {
  readonly libraryVersion: string | undefined;
  readonly clusterId: string;
  readonly nodeId: NodeId;
  readonly incarnation: number;
  readonly partitionId: PartitionId;
  /** The members' replica ids in this group. */
  readonly replicaIds: Readonly<Record<NodeId, ReplicaId>>;
  /** Milliseconds since 1970 on the node's wall clock. */
  readonly takenAtMs: number;
  /** Why the replica stopped; undefined for a report of a running replica. */
  readonly failure: CrashReportFailure | undefined;
  readonly record: CoreRecord;
}

/** The error that stopped a replica, as its crash report records it. */
export interface CrashReportFailure {
  readonly name: string;
  readonly message: string;
  readonly stack: string | undefined;
}

const format = 'kommander-evidence';
/** Increases with every change of the format that a reader must know of. */
const version = 1;

/** Nesting limit of a line; the state of a core needs only a few levels. */
const levelsMax = 64;

/** Files kept in a directory; the oldest ones are removed. */
const filesMax = 16;
const namePattern = /^evidence-[\dTZ.-]+-.*\.ndjson$/;

type Heading = Omit<CrashReport, 'record'> & {
  readonly format: typeof format;
  readonly version: number;
  readonly config: CoreConfig;
};

/** One input, or a sequence of inputs that was repeated `times` times. */
type InputLine = RecordedStep | RecordedCycle;

export function encodeCrashReport({ record, ...heading }: CrashReport): string {
  const { config, begin, cycles, end } = record;
  const first: Heading = { format, version, ...heading, config };
  const inputs = cycles.flatMap((cycle): readonly InputLine[] =>
    cycle.times === 1 ? cycle.steps : [cycle],
  );
  const lines = [first, { begin }, ...inputs, { end }].map((line) => `${JSON.stringify(line)}\n`);
  const text = lines.join('');
  return `${text}${JSON.stringify({ lines: lines.length, crc32: crc32(text) })}\n`;
}

/**
 * Decodes the content of a crash report file.
 *
 * @throws EVIDENCE_MALFORMED it is not a crash report, has another version, or is truncated or
 *   changed
 */
export function parseCrashReport(text: string): CrashReport {
  const lines = text.split('\n');
  const heading: Partial<Heading> = parseLine(lines[0]);
  if (heading.format !== format) {
    throw malformed('the file is not a crash report: its first line does not name the format');
  }
  if (heading.version !== version) {
    const library = shownField(heading.libraryVersion) ?? 'in the version that wrote it';
    throw malformed(
      `the file has format version ${shownField(heading.version)}, but this program reads version ${version}; use kommander ${library}`,
    );
  }
  checkTrailer(text, lines);
  // The checksum does not prove that this library wrote the file, so check the structure that a
  // replay relies on.
  const { format: _format, version: _version, config, ...report } = heading as Heading;
  const { begin } = parseLine(lines[1]) as { readonly begin?: CoreState };
  const { end } = parseLine(lines.at(-3)) as { readonly end?: CoreState };
  const isComplete = [config, begin, end, report.replicaIds].every((each) => isObject(each));
  if (!isComplete || begin === undefined || end === undefined) throw malformed(invalidContent);
  const cycles = lines.slice(2, -3).map(parseCycle);
  return { ...report, record: { config, begin, cycles, end } };
}

const invalidContent =
  'the file has a valid checksum but invalid content: this library did not write it';

/**
 * Formats a field of the heading (the first line) for an error message; undefined unless it is a
 * string or a number.
 */
function shownField(value: unknown): string | undefined {
  return typeof value === 'string' || typeof value === 'number' ? String(value) : undefined;
}

function parseCycle(line: string): RecordedCycle {
  const input = parseLine(line) as InputLine;
  const cycle = 'steps' in input ? input : { times: 1, steps: [input] };
  const { times, steps }: { readonly times: unknown; readonly steps: unknown } = cycle;
  const isCount = Number.isSafeInteger(times) && Number(times) >= 1;
  if (isCount && Array.isArray(steps) && steps.every(isStep)) return cycle;
  throw malformed(invalidContent);
}

function isStep(step: unknown): boolean {
  return isObject(step) && 'input' in step && isObject(step.input);
}

function checkTrailer(text: string, lines: readonly string[]): void {
  const [last = '', afterLast] = lines.slice(-2);
  const trailer: { readonly lines?: number; readonly crc32?: number } = parseLine(last);
  if (afterLast !== '' || trailer.crc32 === undefined) {
    throw malformed('the file is truncated; copy it again');
  }
  const before = text.slice(0, text.length - last.length - 1);
  if (trailer.lines === lines.length - 2 && trailer.crc32 === crc32(before)) return;
  throw malformed('the file was changed: its checksum does not match; copy it again');
}

/** Parses a line; an empty object if it is not a JSON object. */
function parseLine(line = ''): object {
  try {
    const value: unknown = JSON.parse(line);
    return isObject(value) && !isDeep(line) ? value : {};
  } catch (error) {
    if (error instanceof SyntaxError) return {};
    throw error;
  }
}

/**
 * Whether valid JSON is nested deeper than this library writes it. Such a value can be parsed, but
 * encoding or comparing it would overflow the stack.
 */
function isDeep(line: string): boolean {
  let levels = 0;
  for (const [bracket] of line.matchAll(/"(?:[^"\\]|\\.)*"|[[{\]}]/g)) {
    if (bracket === '[' || bracket === '{') levels += 1;
    else if (bracket === ']' || bracket === '}') levels -= 1;
    if (levels > levelsMax) return true;
  }
  return false;
}

function malformed(message: string): KommanderError {
  return new KommanderError(message, { code: 'EVIDENCE_MALFORMED' });
}

/**
 * Writes a crash report into `directory`, which is created if necessary, and removes the oldest
 * files beyond the limit.
 *
 * @returns the path of the file
 * @throws errors of the file system
 */
export function writeCrashReport(directory: string, report: CrashReport): string {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const { nodeId, partitionId, takenAtMs } = report;
  const time = new Date(takenAtMs).toISOString().replaceAll(':', '-');
  const name = `evidence-${time}-${nodeId}-p${partitionId}.ndjson`;
  const path = join(directory, name);
  writeFileSync(path, encodeCrashReport(report), { mode: 0o600, flag: 'wx' });
  removeOldest(directory, name);
  return path;
}

/**
 * Names start with the time. Keep the new file even if the wall clock was set back and it sorts
 * first.
 */
function removeOldest(directory: string, newName: string): void {
  const names = readdirSync(directory).filter((name) => namePattern.test(name));
  const others = names.filter((name) => name !== newName).sort();
  for (const name of others.slice(0, Math.max(0, others.length + 1 - filesMax))) {
    removePathSync(join(directory, name));
  }
}
