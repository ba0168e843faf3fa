// The result of one check of `kommander doctor`, and how results are printed.

import { isKommanderError } from '../../base/errors.ts';
import { isSystemError } from '../../base/thrown.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

/** In the order of the output. */
export const checkNames = [
  'node',
  'settings',
  'directory',
  'disk',
  'sync',
  'memory',
  'clock',
  'files',
  'certificate',
  'ports',
  'peers',
  'cluster',
  'versions',
] as const;
export type CheckName = (typeof checkNames)[number];

export interface Check {
  readonly name: CheckName;
  /**
   * `failed`: the node does not start, or does not work. `warning`: it works badly, or will stop.
   */
  readonly verdict: 'ok' | 'warning' | 'failed' | 'unchecked';
  /** What was measured, or why nothing was. */
  readonly found: string;
  /** Absent if there is nothing to do, or `found` is the message of an error, which says it. */
  readonly nextStep?: string | undefined;
}

export interface Examination {
  readonly nodeId: string;
  readonly isRunning: boolean;
  readonly checks: readonly Check[];
}

function verdictOf(verdict: Check['verdict']) {
  return (name: CheckName, found: string, nextStep?: string): Check => ({
    name,
    verdict,
    found,
    nextStep,
  });
}

export const ok = verdictOf('ok');
export const warning = verdictOf('warning');
export const failed = verdictOf('failed');
export const unchecked = verdictOf('unchecked');

/** The message of an error of ours or of the system. @throws any other error, which is a bug */
export function problemOf(error: unknown): string {
  if (isKommanderError(error) || isSystemError(error)) return error.message;
  throw error;
}

export function inOrder(checks: readonly Check[]): Check[] {
  return checkNames.flatMap((name) => checks.filter((check) => check.name === name));
}

export function examinationText({ nodeId, isRunning, checks }: Examination): string {
  const rows = checks.flatMap(({ name, verdict, found, nextStep }) => {
    const label = verdict === 'failed' || verdict === 'warning' ? verdict.toUpperCase() : verdict;
    const lines = [...found.split('\n'), ...(nextStep === undefined ? [] : [`-> ${nextStep}`])];
    return lines.map((line, at) => (at === 0 ? [label, name, line] : ['', '', line]));
  });
  const counts = ['failed', 'warning', 'ok', 'unchecked'].map((verdict) => {
    const count = checks.filter((check) => check.verdict === verdict).length;
    return `${count} ${verdict}${verdict === 'warning' && count !== 1 ? 's' : ''}`;
  });
  const state = `Node ${nodeId} is ${isRunning ? 'running' : 'not running'}`;
  return linesText([...alignedLines(rows), '', `${state}: ${counts.join(', ')}.`]);
}
