// Replays the crash report of a stopped replica on a fresh Raft core and shows the core's decision
// for each input. At the end, it says whether the failure occurred again.

import { invalidArgument } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { decodeTextFile } from '../../base/written-text.ts';
import { readWrittenBytes } from '../../net/index.ts';
import {
  type CrashReport,
  type CrashReportOutcome,
  type CrashReportRound,
  parseCrashReport,
  replayCrashReport,
} from '../../tools.ts';
import { print } from '../terminal/output.ts';
import { linesText, oneLine } from '../terminal/table.ts';

/** Size limit of a crash report: many times what a replica records. */
const reportBytesMax = 268_435_456;

export interface ReplayOptions {
  readonly from?: string;
  readonly json?: boolean;
}

/** @returns whether the replay matched the recording */
export function runReplay(file: string, options: ReplayOptions): boolean {
  const from = firstInputNumber(options.from);
  const report = readReport(file);
  if (!options.json) print(heading(report));
  const outcome = replayCrashReport(report, (round) => {
    if (lastInputNumber(round) < from) return;
    print(options.json ? jsonLines(round) : textOf(round));
  });
  const isAsRecorded =
    (outcome.kind === 'reproduced' || outcome.kind === 'clean') && outcome.differences.length === 0;
  print(options.json ? jsonOutcome(outcome) : verdict(report, outcome));
  return isAsRecorded;
}

function firstInputNumber(text: string | undefined): number {
  if (text === undefined) return 1;
  if (/^[1-9]\d{0,14}$/.test(text)) return Number(text);
  throw usageError(`--from: "${text}" is not the number of an input, such as 120`, {
    option: 'from',
    value: text,
  });
}

function readReport(file: string): CrashReport {
  let text: string;
  try {
    text = decodeTextFile(readWrittenBytes(file, reportBytesMax));
  } catch (error) {
    throw invalidArgument('FILE', `the file cannot be read: ${messageOf(error)}; check the path`);
  }
  // The checksum covers the line ends that the node wrote, which mail programs and editors change.
  return parseCrashReport(`${text.replaceAll('\r\n', '\n').trimEnd()}\n`);
}

/**
 * The number of a round's last input. A round is a sequence of inputs that repeats `times` times.
 */
function lastInputNumber({ number, times, steps }: CrashReportRound): number {
  return number + times * steps.length - 1;
}

function heading(report: CrashReport): string {
  const { nodeId, partitionId, incarnation, clusterId, libraryVersion, failure, record } = report;
  const { begin, config } = record;
  const members = Object.entries(report.replicaIds).map(([name, id]) => `${name}=${id}`);
  const lines = [
    `crash report of node ${nodeId}, partition ${partitionId}, taken ${new Date(report.takenAtMs).toISOString()}`,
    `kommander ${libraryVersion ?? 'of an unknown version'}, cluster ${clusterId}, start ${incarnation} of the node`,
    `replicas: ${members.join(' ')}; this one is ${config.id}`,
    failure === undefined
      ? 'the replica had not failed'
      : `stopped: ${failure.name}: ${failure.message}`,
    `begins as ${begin.role} of term ${begin.currentTerm}: lastIndex ${begin.log.lastIndex}, ` +
      `commitIndex ${begin.log.commitIndex}, appliedIndex ${begin.log.appliedIndex}`,
  ];
  return linesText([...lines, '']);
}

function textOf(round: CrashReportRound): string {
  const { number, times, steps } = round;
  const lines = steps.flatMap(({ input, decisions }, position) => [
    `#${number + position} ${input}`,
    ...decisions.map((decision) => `    ${decision}`),
  ]);
  if (times > 1) {
    const what = steps.length === 1 ? 'the input above' : `the ${steps.length} inputs above`;
    const again = times === 2 ? 'once' : `${(times - 1).toLocaleString('en-US')} times`;
    lines.push(`  … ${what} ${again} more, up to #${lastInputNumber(round)}`);
  }
  return linesText(lines);
}

function jsonLines({ number, times, steps }: CrashReportRound): string {
  return steps
    .map(
      ({ data }, position) => `${JSON.stringify({ number: number + position, times, ...data })}\n`,
    )
    .join('');
}

function jsonOutcome({ error, ...outcome }: CrashReportOutcome): string {
  return `${JSON.stringify({ outcome: { ...outcome, error: error?.message } })}\n`;
}

function verdict({ failure }: CrashReport, outcome: CrashReportOutcome): string {
  const { kind, error, inputCount, differences, end } = outcome;
  const endState = Object.entries(end).map(([name, fact]) => `${name} ${fact}`);
  const thrown = oneLine(`${error?.name}: ${error?.message}`);
  const recorded =
    failure === undefined ? 'no failure' : oneLine(`${failure.name}: ${failure.message}`);
  const texts: Readonly<Record<CrashReportOutcome['kind'], string>> = {
    reproduced: `the failure occurred again at input #${inputCount}: ${thrown}`,
    clean: 'no failure was recorded, and none occurred',
    notReproduced:
      `the failure did not occur again: ${recorded}\n` +
      'its cause lies outside the core: see the stack trace in the first line of the file',
    otherFailure: `another failure occurred at input #${inputCount}: ${thrown}\nthe recorded one was ${recorded}`,
    diverged:
      `the replay diverged at input #${inputCount}: ${oneLine(`${error?.message}`)}\n` +
      'use the version of kommander that wrote the file',
  };
  const state =
    differences.length === 0
      ? 'the core ended in the recorded state'
      : `the core did not end in the recorded state: ${differences.join(', ')}`;
  return `\n${texts[kind]}\n${state}: ${endState.join(', ')}\n`;
}
