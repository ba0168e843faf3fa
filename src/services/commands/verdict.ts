// Decides whether the value that a definition's `check` has returned (the verdict) rejects the
// command. A schema's `safeParse` returns a validation report, such as `{ success: false, error }`.
// But `check` may also return a copy of the command (from `parse`) or a part of it (from `a && b`),
// and these may happen to have fields named `success` or `error`. So a value that looks like a
// negative report refuses the command only if it does not come from the command.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { isError } from './thrown.ts';

type Fields = Readonly<Record<string, unknown>>;

/** The fields by which a report says whether the command is valid. */
const flagNames = ['success', 'ok', 'valid'];
/** The fields in which a report says what is wrong. */
const complaintNames = ['issues', 'error', 'errors', 'message', 'reason'];
const reportNames = new Set([
  ...flagNames,
  ...complaintNames,
  ...['data', 'value', 'output', 'typed', 'warning', 'artifacts'],
]);
const falseValues: readonly unknown[] = [false, 0, '', '0', 'false'];
const shownIssuesMax = 5;
/** How many levels of a parsed value are compared with the given one. This ends cycles. */
const depthMax = 4;

/** If the verdict is a negative report, an error with the schema's message. */
export function validationErrorIn(verdict: unknown, command: unknown): Error | undefined {
  if (!isObject(verdict) || verdict === command) return undefined;
  const reportedError = errorReportedIn(verdict, command);
  if (reportedError === undefined) return undefined;
  for (const part of partsOf(command)) if (comesFrom(verdict, part)) return undefined;
  return reportedError;
}

function errorReportedIn(verdict: Fields, command: unknown): Error | undefined {
  if (isError(verdict)) return isError(command) ? undefined : verdict;
  // ArkType returns its errors as an array with a summary.
  if (Array.isArray(verdict) && typeof verdict.summary === 'string')
    return Object.assign(new Error(verdict.summary), { issues: verdict });
  if (!isNegative(verdict) || (isObject(command) && isParsedCommand(verdict, command)))
    return undefined;
  if (isError(verdict.error)) return verdict.error;
  const complaint = complaintNames.map((name) => verdict[name]).find(Boolean);
  const issues: readonly unknown[] = Array.isArray(complaint) ? complaint : [complaint];
  const message = issuesText(issues);
  return Object.assign(new Error(message || 'check() refused it'), verdict.issues && { issues });
}

/** The messages of the first issues, with their paths. */
export function issuesText(issues: readonly unknown[]): string {
  return issues.slice(0, shownIssuesMax).map(textOf).filter(Boolean).join('; ');
}

function isNegative(verdict: Fields): boolean {
  if (verdict.success === false) return true;
  // Commands often have fields such as `ok` or `error`, so these count only in an object that has
  // no other fields than those of a report.
  if (Object.keys(verdict).some((name) => !reportNames.has(name))) return false;
  const flag = flagNames.map((name) => verdict[name]).find((each) => typeof each === 'boolean');
  if (flag !== undefined) return !flag;
  const { error, issues } = verdict;
  return Boolean(error) || (Array.isArray(issues) && isIssue(issues[0]));
}

/** The command, and every object in it once. */
function partsOf(command: unknown): Set<Fields> {
  const parts = new Set(isObject(command) ? [command] : []);
  for (const part of parts) {
    if (ArrayBuffer.isView(part)) continue;
    const values = types.isMap(part) || types.isSet(part) ? part.values() : Object.values(part);
    for (const value of values) if (isObject(value)) parts.add(value);
  }
  return parts;
}

/**
 * Whether `verdict` may be just this part of the command, or a parsed copy of it: each false flag
 * and each complaint in `verdict` is in `part` too.
 */
function comesFrom(verdict: Fields, part: Fields): boolean {
  if (verdict === part) return true;
  if (isError(verdict) || Array.isArray(verdict)) return false;
  // A schema may have converted the flag.
  const hasFlag = (name: string): boolean => falseValues.includes(part[name]);
  const hasComplaint = (name: string): boolean => resembles(verdict[name], part[name], 0);
  return (
    flagNames.every((name) => verdict[name] !== false || hasFlag(name)) &&
    complaintNames.every((name) => isEmpty(verdict[name]) || hasComplaint(name))
  );
}

/**
 * Guesses whether a `verdict` that looks negative is really the parsed command, in which a schema
 * may have dropped, added or converted fields.
 */
function isParsedCommand(verdict: Fields, command: Fields): boolean {
  const names = Object.keys(verdict);
  const givenNames = Object.keys(command);
  const matchingNames = givenNames.filter((name) => resembles(verdict[name], command[name], 0));
  const hasNonReportFields = names.some((name) => !reportNames.has(name));
  if (hasNonReportFields && command.success === false) return true;
  // The command has no `success: false`, but a default of the schema may have added it. The verdict
  // counts as the command if it has most of the command's fields.
  if (hasNonReportFields) return matchingNames.length > givenNames.length / 2;
  // The verdict has only fields that a report has. It counts as the command if its complaints are
  // the command's own or, without complaints, if it has all of the command's fields.
  const complaints = complaintNames.filter((name) => !isEmpty(verdict[name]));
  if (complaints.length > 0) return complaints.every((name) => matchingNames.includes(name));
  return givenNames.length > 0 && matchingNames.length === givenNames.length;
}

function resembles(parsed: unknown, given: unknown, depth: number): boolean {
  if (typeof parsed === 'string' && typeof given === 'string')
    return parsed.trim().toLowerCase() === given.trim().toLowerCase();
  if (!isObject(parsed) || !isObject(given)) return parsed === given;
  if (isError(parsed) || isError(given))
    return isError(parsed) && isError(given) && parsed.message === given.message;
  if (depth === depthMax) return true;
  const names = Object.keys(parsed);
  const shared = names.filter((name) => Object.hasOwn(given, name));
  if (shared.length === 0) return names.length === 0;
  return shared.every((name) => resembles(parsed[name], given[name], depth + 1));
}

/** The message of an issue, after its path if it has one. */
function textOf(issue: unknown): string | undefined {
  if (typeof issue === 'string') return issue;
  if (!isIssue(issue)) return undefined;
  const steps: readonly unknown[] = Array.isArray(issue.path) ? issue.path : [];
  const path = steps.map((step) => String(isObject(step) ? step.key : step)).join('.');
  return path === '' ? issue.message : `${path}: ${issue.message}`;
}

function isIssue(value: unknown): value is Fields & { readonly message: string } {
  return isObject(value) && typeof value.message === 'string';
}

function isEmpty(value: unknown): boolean {
  return !value || (Array.isArray(value) && value.length === 0);
}
