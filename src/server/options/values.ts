// The kinds of values that options have: numbers, endpoints, members and the like, as flags,
// variables and JSON hold them. Each schema says in its message what is valid.

import * as v from 'valibot';
import { millisecondsIn } from '../../base/durations.ts';
import { endpointProblem, isNodeId, nodeIdRule } from '../../base/endpoint.ts';
import { servedRows } from '../../base/node-limits.ts';
import type { Endpoint, NodeId } from '../../index.ts';
import { type NodeCount, nodeCountMax } from '../../supervisor/index.ts';
import {
  booleanIn,
  bytesIn,
  endpointIn,
  integerIn,
  itemsIn,
  nameAmong,
} from '../input/spellings.ts';
import type { OptionValue } from './table.ts';

/** @param advice what to do about a value that is refused */
export function integer(
  placeholder: string,
  min: number,
  max: number,
  advice?: string,
): OptionValue<number> {
  const expected = `expected an integer from ${min} to ${max}`;
  const schema = amount({ min, max }, advice === undefined ? expected : `${expected}; ${advice}`);
  return { placeholder, range: `${min} to ${max}`, schema };
}

export const nodeCount: OptionValue<NodeCount> = {
  placeholder: 'N',
  range: `1 to ${nodeCountMax}, or cores`,
  schema: v.union(
    [v.literal('cores'), integer('N', 1, nodeCountMax).schema],
    `expected an integer from 1 to ${nodeCountMax}, or cores`,
  ),
};

const unitsMs = { milliseconds: 1, seconds: 1_000 } as const;

/** A whole number of `unit`, which may be written in other units. */
export function duration(
  unit: keyof typeof unitsMs,
  min: number,
  max: number,
): OptionValue<number> {
  const expected = `expected whole ${unit} from ${min} to ${max}, as a number or with a unit: ms, s, m, h, d`;
  const withUnit = (text: string): number => (millisecondsIn(text) ?? Number.NaN) / unitsMs[unit];
  return {
    placeholder: unit === 'seconds' ? 'SECONDS' : 'MS',
    range: `${min} to ${max}`,
    schema: amount({ min, max, withUnit }, expected),
  };
}

/** Checks an amount, but keeps its text, for an option whose spelling matters. */
export function asWritten(value: OptionValue<number>): OptionValue<string> {
  const check = v.rawCheck<unknown>(({ dataset, addIssue }) => {
    const [issue] = v.safeParse(value.schema, dataset.value).issues ?? [];
    if (issue !== undefined) addIssue({ message: issue.message });
  });
  return { ...value, schema: v.pipe(v.unknown(), check, v.transform(String)), format: String };
}

/** A number of bytes, which the help also shows in larger units. */
export function byteCount(min: number, max: number): OptionValue<number> {
  const range = `${min} (${formatBytes(min)}) to ${max} (${formatBytes(max)})`;
  const expected = `expected bytes from ${range}, as a number or with a unit: kB, MB, GB, KiB, MiB, GiB`;
  const schema = amount({ min, max, withUnit: bytesIn }, expected);
  return { placeholder: 'BYTES', range, schema, format: formatBytes };
}

/** A number of MiB; a size with a unit is rounded up. */
export function mebibytes(min: number, max: number): OptionValue<number> {
  const expected = `expected MiB from ${min} to ${max}, as a number or with a unit: MB, GB, MiB, GiB`;
  const withUnit = (text: string): number => Math.ceil((bytesIn(text) ?? Number.NaN) / 1_048_576);
  return { ...integer('N', min, max), schema: amount({ min, max, withUnit }, expected) };
}

interface AmountRules {
  readonly min: number;
  readonly max: number;
  /** The value of a string that is more than digits. */
  readonly withUnit?: (text: string) => number | undefined;
}

function amount(
  { min, max, withUnit }: AmountRules,
  expected: string,
): v.GenericSchema<unknown, number> {
  return v.pipe(
    v.unknown(),
    v.transform((given) =>
      typeof given === 'string' ? (integerIn(given) ?? withUnit?.(given)) : given,
    ),
    v.number(expected),
    v.integer(expected),
    v.minValue(min, expected),
    v.maxValue(max, expected),
  );
}

/** `65536` → `64 KiB`. */
function formatBytes(bytes: number): string {
  const power = Math.floor(Math.log2(bytes) / 10);
  return `${bytes / 1_024 ** power} ${['bytes', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param synonyms other words for some choices */
export function choice<const Choices extends readonly string[]>(
  placeholder: string,
  choices: Choices,
  synonyms: Readonly<Record<string, Choices[number]>> = {},
): OptionValue<Choices[number]> {
  const schema = v.pipe(
    v.unknown(),
    v.transform((given) => {
      if (typeof given !== 'string') return given;
      const name = nameAmong([...choices, ...Object.keys(synonyms)], given);
      return name && (synonyms[name] ?? name);
    }),
    v.picklist(choices, `expected one of ${choices.join(', ')}`),
  );
  return { placeholder, choices, schema };
}

/** The host that `:PORT` means in an address to connect to. */
const loopbackHost = '127.0.0.1';

/** An address to connect to. */
export const connectEndpoint: OptionValue<Endpoint> = endpoint(loopbackHost, 1);

/** An address to listen on. As in other servers, `:PORT` means all addresses of the host. */
export function listenEndpoint(portMin: 0 | 1): OptionValue<Endpoint> {
  return endpoint('0.0.0.0', portMin);
}

function endpoint(defaultHost: string, portMin: 0 | 1): OptionValue<Endpoint> {
  const expected = `expected host:port or [IPv6]:port${portMin === 0 ? '' : ' with a port above 0'}`;
  const schema = v.pipe(
    v.string(expected),
    v.transform((text) => endpointIn(text, defaultHost)),
    v.check(
      (text) => endpointProblem(text, portMin) === undefined,
      ({ input }) => `${expected}: ${endpointProblem(input, portMin)}`,
    ),
  );
  return { placeholder: 'HOST:PORT', schema };
}

/** On when its flag stands alone. */
export const booleanFlag: OptionValue<boolean> = {
  schema: v.pipe(
    v.unknown(),
    v.transform(asBoolean),
    v.boolean('expected true or false (also: yes, no, on, off, 1, 0)'),
  ),
};

/** Anything else stays as it is. */
function asBoolean(given: unknown): unknown {
  const isWord = typeof given === 'string' || typeof given === 'number';
  return isWord ? (booleanIn(String(given)) ?? given) : given;
}

/** A switch whose help shows that its flag may say `false`. */
export const trueOrFalse: OptionValue<boolean> = {
  ...booleanFlag,
  placeholder: 'BOOLEAN',
  isOptional: true,
};

export const file: OptionValue<string> = {
  placeholder: 'FILE',
  schema: textOf('expected the path of a file'),
  isVerbatim: true,
};

export const acceptance: OptionValue<string> = {
  placeholder: 'CODE',
  schema: textOf('expected the 16 characters that a refused start has named'),
  isVerbatim: true,
};

export const zonedTime: OptionValue<string> = {
  placeholder: 'TIME',
  schema: textOf('expected a time such as 2030-01-31T12:00:00Z'),
  isVerbatim: true,
};

export const directory: OptionValue<string> = {
  placeholder: 'DIR',
  schema: textOf('expected the path of a directory'),
  isVerbatim: true,
};

export const secret: OptionValue<string> = {
  placeholder: 'SECRET',
  schema: textOf('it is empty'),
  isVerbatim: true,
  isSecret: true,
};

function textOf(expected: string): v.GenericSchema<unknown, string> {
  return v.pipe(v.string(expected), v.minLength(1, expected));
}

export const nodeId: OptionValue<NodeId> = {
  placeholder: 'ID',
  range: nodeIdRule,
  schema: v.pipe(v.string(`expected ${nodeIdRule}`), v.check(isNodeId, `expected ${nodeIdRule}`)),
};

export const replicationFactor: OptionValue<number> = integer(
  'N',
  0,
  servedRows.replicationFactor.max,
);

const labelsMax = 16;
const labelsExpected = `expected up to ${labelsMax} labels, such as ssd,eu, each of ${nodeIdRule}`;

export const labels: OptionValue<readonly string[]> = listOf(
  labelsMax,
  (text) => (isNodeId(text) ? text : undefined),
  labelsExpected,
);

const originsMax = 100;

export const origins: OptionValue<readonly string[]> = listOf(
  originsMax,
  originIn,
  `expected up to ${originsMax} origins such as https://app.example.com, without * or a path`,
);

/** The origin as browsers send it: in small letters, without a default port or a slash. */
function originIn(text: string): string | undefined {
  const url = /^https?:\/\/[^*]*$/i.test(text) ? URL.parse(text) : null;
  return url !== null && url.href === `${url.origin}/` ? url.origin : undefined;
}

/**
 * Comma-separated strings, or an array in the file. `itemIn` returns undefined for a bad
 * one.
 */
function listOf(
  countMax: number,
  itemIn: (text: string) => string | undefined,
  expected: string,
): OptionValue<readonly string[]> {
  const separated = v.pipe(v.string(), v.transform(itemsIn), v.minLength(1, expected));
  const schema = v.pipe(
    v.union([separated, v.array(v.string())], expected),
    v.maxLength(countMax, expected),
    v.transform((list) => list.map(itemIn)),
    v.array(v.string(expected)),
  );
  return { placeholder: 'LIST', schema };
}

const joinExpected =
  'expected host:port,host:port,… (in the file also: ["host:port", …]), or true to use only --discovery';

/** Endpoints, or `true` for those that discovery finds. `false` is the same as no option. */
export const joinAddresses: OptionValue<readonly Endpoint[] | true | undefined> = {
  placeholder: 'LIST',
  isOptional: true,
  schema: v.pipe(
    v.unknown(),
    v.transform(asBoolean),
    v.union(
      [v.boolean(), v.pipe(v.string(), v.transform(itemsIn)), v.array(v.string())],
      joinExpected,
    ),
    v.transform((list) =>
      typeof list === 'boolean'
        ? list || undefined
        : list.map((each) => endpointIn(each, loopbackHost)),
    ),
    v.check(
      (list) => joinProblem(list) === undefined,
      ({ input }) => `${joinExpected}: ${joinProblem(input)}`,
    ),
  ),
};

function joinProblem(list: readonly string[] | true | undefined): string | undefined {
  if (list === true || list === undefined) return undefined;
  if (list.length === 0) return 'the list is empty';
  if (list.some((each) => each.includes('='))) return 'leave out the node ids';
  return list.map((each) => endpointProblem(each)).find((problem) => problem !== undefined);
}

const membersExpected =
  'expected id=host:port,id=host:port,… with different ids and endpoints (in the file: {"id": "host:port", …}), or id,id,… (in the file: ["id", …])';

/** The cluster's initial members as `--members` names them. */
export type MemberList = Readonly<Record<NodeId, Endpoint>> | readonly NodeId[];

/** Whether the members are named without their endpoints. */
export function isIdList(members: MemberList): members is readonly NodeId[] {
  return Array.isArray(members);
}

export const members: OptionValue<MemberList> = {
  placeholder: 'LIST',
  range: 'a=HOST:PORT,b=HOST:PORT,… or a,b,… where discovery finds their addresses',
  schema: v.pipe(
    v.union(
      [
        v.pipe(v.string(), v.transform(itemsIn)),
        v.array(v.string()),
        v.record(v.string(), v.string()),
      ],
      membersExpected,
    ),
    v.transform((given): MemberList => memberListOf(given)),
    v.check(
      (list) => membersProblem(list) === undefined,
      ({ input }) => `${membersExpected}: ${membersProblem(input)}`,
    ),
  ),
};

/**
 * Returns an empty object if an id has two endpoints; `membersProblem` then reports that. `given`
 * has ids, items `id=host:port`, or endpoints by id.
 */
function memberListOf(given: MemberList): MemberList {
  if (isIdList(given) && !given.some((item) => item.includes('='))) return given;
  const pairs = isIdList(given) ? given.map((item) => item.split('=')) : Object.entries(given);
  const endpoints = new Map<string, string>();
  for (const [id = '', ...rest] of pairs) {
    if (endpoints.has(id.trim())) return {};
    endpoints.set(id.trim(), endpointIn(rest.join('=').trim(), loopbackHost));
  }
  return Object.fromEntries(endpoints);
}

export function idsOf(list: MemberList): readonly NodeId[] {
  return isIdList(list) ? list : Object.keys(list);
}

/** What is wrong with a member list; undefined when nothing is. */
function membersProblem(list: MemberList): string | undefined {
  const ids = idsOf(list);
  if (ids.length === 0) return 'it names no node, or one node twice';
  const invalidId = ids.find((id) => !isNodeId(id));
  if (invalidId !== undefined) return `${JSON.stringify(invalidId.slice(0, 64))} is not a node id`;
  const endpoints = new Set<string>();
  for (const [id, each] of isIdList(list) ? [] : Object.entries(list)) {
    const problem = endpointProblem(each);
    if (problem !== undefined) return `of ${id}, ${problem}`;
    // Host names are case-insensitive.
    if (endpoints.has(each.toLowerCase())) return `${each} is there twice`;
    endpoints.add(each.toLowerCase());
  }
  return new Set(ids).size === ids.length ? undefined : 'a node is there twice';
}
