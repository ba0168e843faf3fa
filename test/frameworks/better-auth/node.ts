// One node of `adapter.test.ts`, with a service for each schema. It ends with its parent.

import { readFileSync } from 'node:fs';
import process from 'node:process';
import { defineMachine, openNode, type StartOptions } from '../../../src/index.ts';
import { sqlCalls, sqlite } from '../../../src/sqlite/index.ts';

const [schemaFile = '', options = ''] = process.argv.slice(2);
const schemas = JSON.parse(readFileSync(schemaFile, 'utf8')) as Record<string, string>;
const machines = Object.entries(schemas).map(([name, schema]) => {
  const machine = defineMachine({ initial: sqlite({ schema }), ...sqlCalls({ public: true }) });
  return [name, machine] as const;
});
process.on('disconnect', () => process.exit());
await openNode({
  ...(JSON.parse(options) as StartOptions),
  machines: Object.fromEntries(machines),
  logger() {},
});
process.send?.('open');
