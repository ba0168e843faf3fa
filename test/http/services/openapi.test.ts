// The OpenAPI document, for the schemas of several libraries.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toStandardJsonSchema } from '@valibot/to-json-schema';
import * as v from 'valibot';
import { z } from 'zod';
import { command, defineMachine, type Schema } from '../../../src/index.ts';
import { fullToken, openPorts } from './support.ts';

test('the document has what is public, and every reference in it leads somewhere', async (t) => {
  const Tree: z.ZodType = z.object({ at: z.date(), children: z.lazy(() => z.array(Tree)) });
  const taking = (input: Schema) => command({ input, public: true }, () => 1);
  const commands = {
    tree: taking(Tree),
    'a forest': taking(z.array(Tree)),
    converted: taking(toStandardJsonSchema(v.string())),
    plain: taking(v.string()),
    hidden: command({}, () => 1),
  };
  const ports = await openPorts({
    machines: { s: defineMachine({ initial: () => ({}), commands }) },
  });
  t.after(() => ports.close());
  const headers = { authorization: `Bearer ${fullToken}` };
  const text = await (await fetch(`${ports.urls[0]}/v1/openapi.json`, { headers })).text();
  const { paths, components } = JSON.parse(text) as {
    paths: object;
    components: { schemas: Record<string, { description?: string }> };
  };
  const { schemas } = components;
  const names = ['tree', 'a%20forest', 'converted', 'plain'];
  assert.deepEqual(
    Object.keys(paths),
    names.map((name) => `/v1/services/s/${name}`),
  );
  assert.deepEqual(schemas['s.converted.input'], { type: 'string' });
  assert.match(schemas['s.plain.input']?.description ?? '', /toStandardJsonSchema/);
  assert.match(JSON.stringify(schemas['s.tree.input']), /"children".*schemas\/s\.tree\.input"/);
  assert.match(
    JSON.stringify(schemas['s.tree.input']),
    /"at":\{"type":"string","format":"date-time"/,
  );
  for (const [, reference = ''] of text.matchAll(/"\$ref":"([^"]*)"/g))
    assert.ok(reference.replace('#/components/schemas/', '') in schemas, reference);
  assert.equal(await (await ports.post('/v1/services/s/a%20forest', '[]')).json(), 1);
});
