// `POST /v1/upgrade/migrate`: one round of `kommander migrate`, which runs the SQL files of a build
// before that is deployed.

import * as v from 'valibot';
import { must } from '../../../base/assert.ts';
import { type HttpAnswer, jsonAnswer } from '../../../net/index.ts';
import type { OwnNode } from '../../../node/shared/api/node.ts';
import { historyLimits } from '../../../ports/builds.ts';
import type { HttpContext, Served } from '../../group.ts';
import { migrationsBytesMax } from '../../limits.ts';
import type { MigrationJson } from '../json/upgrade.ts';
import { optionsOf, someText } from '../options.ts';

const text = v.pipe(
  v.string('a list whose items have text in every field'),
  v.check((given) => given.isWellFormed(), 'well-formed text'),
);
const listOf = <Item extends v.GenericSchema>(item: Item) =>
  v.pipe(
    v.array(item, 'a list'),
    v.maxLength(historyLimits.migrationsMax, `a list of at most ${historyLimits.migrationsMax}`),
  );
const migration = v.object(
  { name: text, hash: text, sql: v.optional(text), replaces: v.optional(listOf(text)) },
  'a list of objects with name, hash and sql',
);
const key = v.object({ table: text, column: text }, 'a list of objects with table and column');
const fields = {
  service: someText,
  migrations: listOf(migration),
  build: someText,
  unused: someText,
  keys: v.optional(listOf(key), []),
};

export async function migrateFirst({ node }: Served, context: HttpContext): Promise<HttpAnswer> {
  const { service = '', signal, ...request } = await optionsOf(context, fields, migrationsBytesMax);
  const migrate = must((node as OwnNode)._migrateFirst, 'every node of the library has it');
  const progress: MigrationJson = await migrate({ machine: service, request }, { signal });
  return jsonAnswer(200, progress);
}
