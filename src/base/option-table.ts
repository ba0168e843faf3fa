// Every set of options has one table, with a row for each option: which values are valid, and the
// default. The checks and their messages are made from the table here. `npm run generate` writes
// the table's ranges and defaults into the reference pages and into the comments of the options'
// type.

import { isNodeId, nodeIdRule } from './endpoint.ts';
import { invalidOption, type KommanderError } from './errors.ts';
import { misspeltName } from './misspelling.ts';
import { shownJson } from './shown-json.ts';

/** A whole number between inclusive limits. */
export interface IntegerRule {
  readonly min: number;
  readonly max: number;
  /** A further minimum: an option of an earlier row, or a multiple of that option. */
  readonly atLeast?: { readonly option: string; readonly times?: number };
  /** What to do about a value that is refused, where the range does not tell. */
  readonly advice?: string;
}

/** One of a few values. */
export interface ChoiceRule<Value> {
  readonly choices: readonly Value[];
}

/** Any other kind of value. */
export interface TestRule {
  /** The valid values in words, for messages and the reference. */
  readonly expected: string;
  /** May throw an INVALID_OPTION that says more than `expected` does. */
  readonly accepts: (value: unknown, option: string) => boolean;
}

export type Rule = IntegerRule | ChoiceRule<unknown> | TestRule;

/** Computes a default. `earlier` has the settings of the rows above. */
type Derivation<Value, Settings> = (earlier: Settings, given: Partial<Settings>) => Value;

/** What a row says besides its rule. */
interface Traits<Value, Settings> {
  readonly byDefault?: Value | undefined;
  readonly deriveDefault?: Derivation<Value, Settings> | undefined;
  readonly isRequired?: true | undefined;
  /** `null` counts as absent. Other options refuse `null`. */
  readonly allowsNull?: true;
  /** No message shows the value. */
  readonly isSecret?: true;
}

/** A row of any table. */
export type OptionRow = Rule & Traits<unknown, never>;

/** Numbers have limits, booleans and unions of literals have choices, and the rest has a test. */
type RuleFor<Value> = [Value] extends [number]
  ? IntegerRule
  : string extends Value
    ? TestRule
    : [Value] extends [string | boolean]
      ? ChoiceRule<Value>
      : TestRule;

/** A setting that cannot be undefined has a default, or is required. */
type Presence<Value, Settings> =
  | { readonly byDefault: Value }
  | { readonly deriveDefault: Derivation<Value, Settings> }
  | { readonly isRequired: true };

/** A row for each field of `Settings`, in the order of the reference page. */
export type OptionTable<Settings> = {
  readonly [Name in keyof Settings]-?: RuleFor<NonNullable<Settings[Name]>> &
    Traits<Settings[Name], Settings> &
    (undefined extends Settings[Name] ? unknown : Presence<Settings[Name], Settings>);
};

/** `Options` with their defaults. Only those named by `Unset` may still be absent. */
export type WithDefaults<Options, Unset extends keyof Options = never> = {
  readonly [Name in Exclude<keyof Options, Unset>]-?: Exclude<Options[Name], undefined>;
} & { readonly [Name in Unset & string]: Options[Name] };

/** How messages name the options of a set. */
export interface OptionScope {
  /** For nested options, what precedes their names: `security.`. */
  readonly prefix?: string;
  /** Whose options they are: `a machine`. */
  readonly owner?: string;
}

/** The longest delay of a timer; a longer one would fire at once. */
export const timerMsMax = 2_147_483_647;

export const aFlag: ChoiceRule<boolean> = { choices: [true, false] };
export const aFunction: TestRule = {
  expected: 'a function',
  accepts: (value) => typeof value === 'function',
};
/** A name that is written like a node id. */
export const aName: TestRule = { expected: nodeIdRule, accepts: isName };

export function isName(value: unknown): boolean {
  return typeof value === 'string' && isNodeId(value);
}

/** A string that is not empty. */
export function aPath(expected: string): TestRule {
  return { expected, accepts: (value) => typeof value === 'string' && value !== '' };
}

/**
 * Checks `options` and fills in the defaults. Nothing is corrected or ignored.
 *
 * @throws INVALID_OPTION `details.option` names an option that is unknown, missing or not valid
 */
export function settingsOf<Settings>(
  table: OptionTable<Settings>,
  options: object,
  scope: OptionScope = {},
): Settings {
  const rows = table as Readonly<Record<string, OptionRow>>;
  for (const name of Object.keys(options)) rowOf(rows, name, scope);
  const settings: Record<string, unknown> = {};
  for (const [name, row] of Object.entries(rows)) {
    let value: unknown = Reflect.get(options, name);
    if (value === undefined || (value === null && row.allowsNull))
      value = row.byDefault ?? row.deriveDefault?.(settings as never, options as never);
    if (value !== undefined || row.isRequired) checkValue(name, row, value, scope);
    if ('min' in row && row.atLeast !== undefined) {
      const { option, times = 1 } = row.atLeast;
      const min = times * Number(settings[option]);
      if (typeof value === 'number' && value < min)
        throw refusal(name, scope, `is ${value}; expected ${atLeastText(row)}, which is ${min}`);
    }
    settings[name] = value;
  }
  return settings as Settings;
}

/**
 * Checks only the options that are given, and builds nothing: for the options of frequent calls.
 *
 * @throws INVALID_OPTION
 */
export function checkGiven(table: Readonly<Record<string, OptionRow>>, options: object): void {
  for (const name of Object.keys(options)) {
    const row = rowOf(table, name, noScope);
    const value: unknown = Reflect.get(options, name);
    if (value !== undefined) checkValue(name, row, value, noScope);
  }
}

const noScope: OptionScope = {};

/** The valid values in words. */
export function expectedText(rule: Rule): string {
  if ('accepts' in rule) return rule.expected;
  if ('choices' in rule) return rule.choices.map((choice) => JSON.stringify(choice)).join(' or ');
  return `an integer from ${rule.min} to ${rule.max}`;
}

/** The rule's further minimum in words: `at least 3 × heartbeatTicks`. */
export function atLeastText({ atLeast }: IntegerRule): string | undefined {
  return atLeast && `at least ${atLeast.times ? `${atLeast.times} × ` : ''}${atLeast.option}`;
}

function rowOf(
  table: Readonly<Record<string, OptionRow>>,
  name: string,
  scope: OptionScope,
): OptionRow {
  const row = Object.hasOwn(table, name) ? table[name] : undefined;
  if (row !== undefined) return row;
  const names = Object.keys(table).sort();
  const meant = misspeltName(name, names);
  const hint = meant === undefined ? '' : `. Did you mean ${meant}?`;
  throw refusal(name, scope, `is not known; the options are ${names.join(', ')}${hint}`);
}

function checkValue(name: string, row: OptionRow, value: unknown, scope: OptionScope): void {
  if (value !== undefined && isValid(row, value, `${scope.prefix ?? ''}${name}`)) return;
  const advice = 'min' in row && row.advice !== undefined ? `; ${row.advice}` : '';
  const expected = `expected ${expectedText(row)}${advice}`;
  throw refusal(name, scope, `is ${shownValue(value, row)}; ${expected}`);
}

export function isValid(rule: Rule, value: unknown, option: string): boolean {
  if ('accepts' in rule) return rule.accepts(value, option);
  if ('choices' in rule) return rule.choices.includes(value);
  return Number.isSafeInteger(value) && Number(value) >= rule.min && Number(value) <= rule.max;
}

/** Objects and functions are not shown, because they may contain secrets. */
function shownValue(value: unknown, { isSecret }: OptionRow): string {
  if (value === undefined) return 'missing';
  if (isSecret) return 'not valid';
  if (typeof value === 'string') return shownJson(value, 128);
  const isShown = value === null || typeof value === 'number' || typeof value === 'boolean';
  return isShown ? String(value) : 'not valid';
}

function refusal(name: string, { prefix = '', owner }: OptionScope, what: string): KommanderError {
  return invalidOption(prefix + name, owner === undefined ? what : `of ${owner} ${what}`);
}
