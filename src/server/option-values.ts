// The kinds of values that options have: numbers, endpoints, members and the like, as flags, variables and JSON hold them.
// Each schema says in its message what is valid.

import * as v from 'valibot';
import { endpointProblem, isNodeId, nodeIdRule } from '../base/endpoint.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import {
  discoveryForms,
  isDiscoveryOption,
  isIdList,
  type MemberList,
  withoutPassword,
} from './discovery-option.ts';
import type { OptionValue } from './option-table.ts';

export function integer(placeholder: string, min: number, max: number): OptionValue<number> {
  const expected = `expected an integer from ${min} to ${max}, in digits alone`;
  const schema = v.pipe(
    v.union([v.number(), v.pipe(v.string(), v.digits(), v.transform(Number))], expected),
    v.integer(expected),
    v.minValue(min, expected),
    v.maxValue(max, expected),
  );
  return { placeholder, range: `${min} to ${max}`, schema };
}

/** A number of bytes, which the help also shows in larger units. */
export function byteCount(min: number, max: number): OptionValue<number> {
  const range = `${min} (${formatBytes(min)}) to ${max} (${formatBytes(max)})`;
  return { ...integer('BYTES', min, max), range, format: formatBytes };
}

/** `65536` → `64 KiB`. */
function formatBytes(bytes: number): string {
  const power = Math.floor(Math.log2(bytes) / 10);
  return `${bytes / 1_024 ** power} ${['bytes', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

export function choice<const Choices extends readonly string[]>(
  placeholder: string,
  choices: Choices,
): OptionValue<Choices[number]> {
  const schema = v.picklist(choices, `expected one of ${choices.join(', ')}`);
  return { placeholder, choices, schema };
}

export function endpoint(portMin: 0 | 1 = 1): OptionValue<Endpoint> {
  const expected = `expected host:port or [IPv6]:port${portMin === 0 ? '' : ' with a port above 0'}`;
  const schema = v.pipe(
    v.string(expected),
    v.check(
      (text) => endpointProblem(text, portMin) === undefined,
      ({ input }) => `${expected}: ${endpointProblem(input, portMin)}`,
    ),
  );
  return { placeholder: 'HOST:PORT', schema };
}

/** On when it is given; variables and files may also say `false`. */
export const switched: OptionValue<boolean> = {
  schema: v.union(
    [
      v.boolean(),
      v.pipe(
        v.picklist(['true', 'false']),
        v.transform((given) => given === 'true'),
      ),
    ],
    'expected true or false',
  ),
};

/** A switch whose flag may also say `false`. */
export const trueOrFalse: OptionValue<boolean> = {
  ...switched,
  placeholder: 'BOOLEAN',
  isOptional: true,
};

export const file: OptionValue<string> = {
  placeholder: 'FILE',
  schema: textOf('expected the path of a file'),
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

export const replicationFactor: OptionValue<number> = integer('N', 0, 1_024);

const labelsMax = 16;
const labelsExpected = `expected up to ${labelsMax} labels, such as ssd,eu, each of ${nodeIdRule}`;

export const labels: OptionValue<readonly string[]> = listOf(labelsMax, isNodeId, labelsExpected);

const originsMax = 100;

export const origins: OptionValue<readonly string[]> = listOf(
  originsMax,
  (text) => /^https?:[^*]*$/.test(text) && URL.parse(text)?.origin === text,
  `expected up to ${originsMax} origins as browsers send them, such as https://app.example.com: in small letters, without *, a default port or a slash at the end`,
);

/** Texts with commas between them, or an array in the file. */
function listOf(
  countMax: number,
  isValid: (text: string) => boolean,
  expected: string,
): OptionValue<readonly string[]> {
  const separated = v.pipe(
    v.string(),
    v.transform((text) => text.split(',').map((part) => part.trim())),
  );
  const schema = v.pipe(
    v.union([separated, v.array(v.string())], expected),
    v.check((list) => list.length <= countMax && list.every(isValid), expected),
  );
  return { placeholder: 'LIST', schema };
}

const discoveryExpected = `expected one of ${discoveryForms.join(', ')}`;

export const discovery: OptionValue<string> = {
  placeholder: 'HOW',
  choices: discoveryForms,
  schema: v.pipe(v.string(discoveryExpected), v.check(isDiscoveryOption, discoveryExpected)),
  redact: withoutPassword,
};

const joinExpected =
  'expected host:port,host:port,… (in the file also: ["host:port", …]), or true to use only --discovery';

/** Endpoints, or `true` for those that discovery finds. */
export const joinAddresses: OptionValue<readonly Endpoint[] | true> = {
  placeholder: 'LIST',
  isOptional: true,
  schema: v.pipe(
    v.union(
      [
        v.literal(true),
        v.pipe(
          v.string(),
          v.transform((text) => text === 'true' || text.split(',').map((part) => part.trim())),
        ),
        v.array(v.string()),
      ],
      joinExpected,
    ),
    v.check(
      (list) => joinProblem(list) === undefined,
      ({ input }) => `${joinExpected}: ${joinProblem(input)}`,
    ),
  ),
};

function joinProblem(list: readonly string[] | true): string | undefined {
  if (list === true) return undefined;
  if (list.length === 0) return 'the list is empty';
  if (list.some((each) => each.includes('='))) return 'leave out the node ids';
  return list.map((each) => endpointProblem(each)).find((problem) => problem !== undefined);
}

const membersExpected =
  'expected id=host:port,id=host:port,… with different ids and endpoints (in the file: {"id": "host:port", …}), or id,id,… (in the file: ["id", …])';

export const members: OptionValue<MemberList> = {
  placeholder: 'LIST',
  range: 'a=HOST:PORT,b=HOST:PORT,… or a,b,… where discovery finds their addresses',
  schema: v.pipe(
    v.union(
      [
        v.pipe(v.string(), v.transform(parseMemberList)),
        v.array(v.string()),
        v.record(v.string(), v.string()),
      ],
      membersExpected,
    ),
    v.check(
      (list) => membersProblem(list) === undefined,
      ({ input }) => `${membersExpected}: ${membersProblem(input)}`,
    ),
  ),
};

function parseMemberList(text: string): MemberList {
  if (!text.includes('=')) return text.split(',').map((part) => part.trim());
  const endpoints = new Map<string, string>();
  for (const part of text.split(',')) {
    const [id = '', ...rest] = part.trim().split('=');
    if (endpoints.has(id)) return {};
    endpoints.set(id, rest.join('='));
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
  const unnamed = ids.find((id) => !isNodeId(id));
  if (unnamed !== undefined) return `${JSON.stringify(unnamed.slice(0, 64))} is not a node id`;
  const endpoints = new Set<string>();
  for (const [id, each] of isIdList(list) ? [] : Object.entries(list)) {
    const problem = endpointProblem(each);
    if (problem !== undefined) return `of ${id}, ${problem}`;
    // Names of hosts are the same in capitals.
    if (endpoints.has(each.toLowerCase())) return `${each} is there twice`;
    endpoints.add(each.toLowerCase());
  }
  return new Set(ids).size === ids.length ? undefined : 'a node is there twice';
}
