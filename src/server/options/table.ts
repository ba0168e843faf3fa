// A command declares its options in a table, one row each. This file derives from that table the
// type of the validated options, the names of flags and variables, the help, and the validation.

import * as v from 'valibot';
import { must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { shownJson } from '../../base/shown-json.ts';
import { usageError } from '../../base/usage-error.ts';

/** What the value of an option may be; `values.ts` has the kinds. */
export interface OptionValue<Output> {
  /** Stands for the value in the help. Absent: the option is a switch. */
  readonly placeholder?: string;
  /** The flag may also stand alone, which means `true`. */
  readonly isOptional?: true;
  /** The texts that are valid, or the form that they have. */
  readonly choices?: readonly string[];
  /** The valid values as a phrase, where they are not a list. */
  readonly range?: string;
  /**
   * Accepts text, from flags and variables, and JSON, from a file. Its message says what is valid.
   */
  readonly schema: v.GenericSchema<unknown, Output>;
  /** A default as the help shows it. */
  format?(value: Output): string;
  /** Spaces and quotes around the text are a part of it, as in paths and secrets. */
  readonly isVerbatim?: true;
  /**
   * Only a variable may hold it: other users can read command lines, and files of options are
   * copied. No message shows it.
   */
  readonly isSecret?: true;
  /** The text without what no message may show. */
  redact?(text: string): string;
}

export interface OptionRow {
  readonly value: OptionValue<unknown>;
  /** What the option does: for the help and for the reference page, which add the valid values. */
  readonly help: string;
  /** What else has to be known; it follows the values. */
  readonly note?: string;
  /** The value when the option is not given. */
  readonly byDefault?: string | number | boolean;
  /** What happens when the option is not given, where that is not a fixed value. */
  readonly otherwise?: string;
  readonly isRequired?: true;
}

/** Rows by camelCase name, which is also the key in a file of options. */
export type OptionTable = Readonly<Record<string, OptionRow>>;

type OutputOf<Row> = Row extends { readonly value: OptionValue<infer Output> } ? Output : never;

type PresentName<Table> = {
  [Name in keyof Table]: Table[Name] extends
    | { readonly byDefault: unknown }
    | { readonly isRequired: true }
    ? Name
    : never;
}[keyof Table];

/** The checked options of a table. Those without a default may be absent. */
export type OptionsOf<Table> = {
  readonly [Name in PresentName<Table>]: OutputOf<Table[Name]>;
} & {
  readonly [Name in Exclude<keyof Table, PresentName<Table>>]?: OutputOf<Table[Name]> | undefined;
};

/** `nodeId` → `--node-id`. */
export function flagOf(name: string): string {
  return `--${kebabCase(name)}`;
}

/** `nodeId` → `KOMMANDER_NODE_ID`. */
export function variableOf(name: string): string {
  return `KOMMANDER_${kebabCase(name).replaceAll('-', '_').toUpperCase()}`;
}

function kebabCase(name: string): string {
  return name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}

/** The text of an option in `--help`. */
export function helpOf(row: OptionRow): string {
  const { help, note, value } = row;
  const values = value.choices?.join(', ') ?? value.range;
  const otherwise = defaultOf(row);
  return [
    help,
    values === undefined ? '' : `: ${values}`,
    note === undefined ? '' : `; ${note}`,
    otherwise === undefined ? '' : ` (${row.isRequired ? '' : 'default: '}${otherwise})`,
  ].join('');
}

/** What happens without the option, in words; undefined where the help says enough. */
function defaultOf({ value, byDefault, otherwise, isRequired }: OptionRow): string | undefined {
  if (isRequired) return 'required';
  if (otherwise !== undefined) return otherwise;
  if (byDefault === undefined || value.placeholder === undefined) return undefined;
  return value.format?.(byDefault) ?? String(byDefault);
}

/** A value that was given for an option. */
export interface GivenOption {
  readonly value: unknown;
  /**
   * Where it was found, for messages: `--tick-ms`, `KOMMANDER_TICK_MS` or
   * `"tickMs" in kommander.json`.
   */
  readonly origin: string;
}

/**
 * Checks what was given for the options of a table.
 *
 * @param help the command that explains them
 * @throws INVALID_OPTION the message names every bad option, its value, where it came from, and
 *   what is valid
 */
export function checkOptions<Table extends OptionTable>(
  table: Table,
  given: ReadonlyMap<string, GivenOption>,
  help: string,
): OptionsOf<Table> {
  const problems: OptionProblem[] = [];
  const checked: Record<string, unknown> = {};
  for (const [name, row] of Object.entries(table)) {
    const option = given.get(name);
    if (row.isRequired && (option?.value ?? undefined) === undefined) {
      problems.push({ name, problem: `${flagOf(name)} is required` });
      continue;
    }
    const value = option?.value ?? row.byDefault;
    if (value === undefined) continue;
    const parsed = v.safeParse(row.value.schema, value);
    if (parsed.success) checked[name] = parsed.output;
    else problems.push({ name, problem: problemOf(row, option, parsed.issues[0]) });
  }
  for (const [name, { origin }] of given) {
    if (Object.hasOwn(table, name)) continue;
    // Unknown flags and variables were refused before, so this is a key of a file.
    const keys = Object.keys(table).filter((key) => !table[key]?.value.isSecret);
    const problem = `${origin}: there is no such option\nvalid options: ${keys.join(', ')}`;
    problems.push({ name, problem });
  }
  if (problems.length > 0) throw badOptions(problems, help);
  return checked as OptionsOf<Table>;
}

export interface OptionProblem {
  readonly name: string;
  readonly problem: string;
}

export function badOptions(problems: readonly OptionProblem[], help: string): KommanderError {
  const lines = [...new Set(problems.map(({ problem }) => problem))];
  return usageError(`${lines.join('\n')}\nsee: ${help}`, {
    option: must(problems[0], 'there is a problem').name,
  });
}

function problemOf(
  { value: kind }: OptionRow,
  option: GivenOption | undefined,
  issue: v.BaseIssue<unknown>,
): string {
  const { value, origin } = must(option, 'the default of an option is valid');
  if (kind.isSecret) return `${origin}: ${issue.message}`;
  if (value === '' && origin.startsWith('KOMMANDER_')) {
    return `${origin}: it is empty: give it a value, or remove the variable`;
  }
  const shown = typeof value === 'string' ? (kind.redact?.(value) ?? value) : value;
  const hint = typeof value === 'number' && issue.type === 'string' ? ', in quotes' : '';
  return `${origin}: ${shownJson(shown, 200)} is not valid: ${issue.message}${hint}`;
}
