// `GET /v1/openapi.json`: the plain JSON routes of the public commands and queries, as OpenAPI 3.1.
// The schemas describe themselves (https://standardschema.dev/json-schema); a schema that cannot do
// so is shown as allowing any value, and the document says why.

import { escapeControlCharacters } from '../../base/shown-json.ts';
import { consistencies } from '../../client/protocol/batch.ts';
import { type HttpAnswer, parseQuery } from '../../net/index.ts';
import type { Method } from '../../node-services/calls/service-access.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import type { HttpContext } from '../group.ts';
import { needsFullAccess, type ServedServices } from './access.ts';
import { bigintPattern } from './plain-input.ts';

type Json = Record<string, unknown>;

interface Described {
  readonly '~standard': {
    readonly vendor: string;
    readonly jsonSchema?: Record<'input' | 'output', (options: object) => Json>;
  };
}

const components = '#/components/schemas/';

const errorSchema = {
  type: 'object',
  required: ['code', 'message', 'retryable', 'mayHaveCommitted', 'details'],
  properties: {
    code: { type: 'string' },
    message: { type: 'string' },
    retryable: { type: 'boolean', description: 'Whether the same request can succeed later.' },
    mayHaveCommitted: {
      type: 'boolean',
      description: 'Whether the command may take effect. Repeat it with the same Idempotency-Key.',
    },
    details: { type: 'object', additionalProperties: true },
  },
};

const commandParameters = [
  {
    name: 'Idempotency-Key',
    in: 'header',
    description: 'A retry with the same key has no effect, and gets the first answer.',
    schema: { type: 'string', minLength: 1, maxLength: 255 },
  },
  {
    name: 'wait-for-messages',
    in: 'query',
    description: 'Answers only when the messages that the command has sent have run.',
    schema: { type: 'boolean' },
  },
];

const queryParameters = [
  { name: 'consistency', in: 'query', schema: { type: 'string', enum: consistencies } },
  {
    name: 'max-staleness-ms',
    in: 'query',
    description: 'Required with the consistency bounded.',
    schema: { type: 'integer', minimum: 0 },
  },
];

export function getOpenApi(state: ServedServices, { query }: HttpContext): HttpAnswer {
  parseQuery(query, []);
  state.openApi ??= `${escapeControlCharacters(JSON.stringify(documentOf(state)))}\n`;
  return { status: 200, body: state.openApi };
}

function documentOf({ services }: ServedServices): Json {
  const schemas: Json = { Error: errorSchema };
  const paths: Json = {};
  for (const { name: service, methods } of services.values())
    for (const [name, method] of methods) {
      if (needsFullAccess(method)) continue;
      const path = `/v1/services/${encodeURIComponent(service)}/${encodeURIComponent(name)}`;
      const id = `${identifierOf(service)}.${identifierOf(name)}`;
      paths[path] = { post: { tags: [service], ...operationOf(schemas, id, method) } };
    }
  const all = [...services.values()];
  const version = all.map(({ name, access }) => `${name} ${access.versions.newest.number}`);
  return {
    openapi: '3.1.0',
    info: { title: 'Services', version: version.join(', ') || 'none' },
    // Relative to this document, so that it holds behind a proxy and under any path.
    servers: [{ url: '..' }],
    security: [{ token: [] }],
    paths,
    components: { schemas, securitySchemes: { token: { type: 'http', scheme: 'bearer' } } },
  };
}

function operationOf(schemas: Json, id: string, { kind, name, operation }: Method): Json {
  const { input, result, refusals = {} } = operation.options ?? {};
  const isCommand = kind === 'commands';
  const error = { $ref: `${components}Error` };
  const refused = Object.entries(refusals).map(([code, details]) => ({
    type: 'object',
    required: errorSchema.required,
    properties: {
      ...errorSchema.properties,
      code: { const: 'COMMAND_REFUSED' },
      details: { type: 'object', required: ['refusal'], properties: { refusal: { const: code } } },
      cause: addComponent(
        schemas,
        `${id}.refusal.${identifierOf(code)}`,
        jsonSchemaOf(details, 'output'),
      ),
    },
  }));
  const resultSchema = addComponent(schemas, `${id}.result`, jsonSchemaOf(result, 'output'));
  return {
    operationId: id,
    summary: `The ${isCommand ? 'command' : 'query'} ${name}`,
    parameters: isCommand ? commandParameters : queryParameters,
    requestBody: input && {
      required: true,
      ...json(addComponent(schemas, `${id}.input`, jsonSchemaOf(input, 'input'))),
    },
    responses: {
      200: { description: 'The result.', ...json(resultSchema) },
      ...(refused.length > 0 && {
        409: {
          description: 'A refusal, with its details as cause, or another conflict.',
          ...json({ anyOf: [...refused, error] }),
        },
      }),
      '4XX': { description: 'The call was not accepted.', ...json(error) },
      '5XX': { description: 'The call has failed.', ...json(error) },
    },
  };
}

function json(schema: Json): Json {
  return { content: { 'application/json': { schema } } };
}

function jsonSchemaOf(schema: Described | undefined, side: 'input' | 'output'): Json {
  const { vendor = 'kommander', jsonSchema } = schema?.['~standard'] ?? {};
  if (vendor === 'kommander') return {};
  if (jsonSchema === undefined) {
    const advice = vendor === 'valibot' ? ': wrap it in toStandardJsonSchema' : '';
    return { description: `This schema of ${vendor} has no JSON Schema${advice}.` };
  }
  try {
    // One part that JSON lacks, such as a Date, must not cost the description of the others.
    const libraryOptions = { unrepresentable: 'any', errorMode: 'ignore', override: describeText };
    return jsonSchema[side]({ target: 'draft-2020-12', libraryOptions });
  } catch (error) {
    return { description: `This schema has no JSON Schema: ${reasonOf(error)}` };
  }
}

/** Zod calls it for each part of a schema. Plain JSON has these two types as text. */
function describeText(part: {
  readonly zodSchema: { readonly _zod: { readonly def: Json } };
  readonly jsonSchema: Json;
}): void {
  const { type } = part.zodSchema._zod.def;
  if (type === 'date') Object.assign(part.jsonSchema, { type: 'string', format: 'date-time' });
  if (type === 'bigint')
    Object.assign(part.jsonSchema, { type: 'string', pattern: bigintPattern.source });
}

/**
 * Adds a schema and its `$defs` to the document's components, and redirects their references, which
 * were relative to the schema's own root.
 * @returns a reference to it
 */
function addComponent(schemas: Json, id: string, schema: Json): Json {
  const rebasedReference = (reference: string): string => {
    const [, name, rest = ''] = /^#(?:\/\$defs\/([^/]+))?(.*)$/.exec(reference) ?? [];
    return `${components}${id}${name === undefined ? '' : `.${identifierOf(name)}`}${rest}`;
  };
  const text = JSON.stringify(schema, (name, value: unknown) =>
    name === '$ref' && typeof value === 'string' && value.startsWith('#')
      ? rebasedReference(value)
      : value,
  );
  const { $schema: _, $defs = {}, ...root } = JSON.parse(text) as Json;
  schemas[id] = root;
  for (const [name, definition] of Object.entries($defs as Json))
    schemas[`${id}.${identifierOf(name)}`] = definition;
  return { $ref: components + id };
}

/**
 * Escapes the characters that the name of a component may not have. Different names stay different.
 */
function identifierOf(name: string): string {
  return name.replace(/\W/g, (other) => `-${other.charCodeAt(0).toString(16)}-`);
}
