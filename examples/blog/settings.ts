// The options of a deployed node. They have the names that `kommander serve` gives them, so that
// the files in deploy/ run this program as they run that command: KOMMANDER_NODE_ID is `nodeId`,
// and variables win over the JSON file that KOMMANDER_CONFIG names.

import { readFileSync } from 'node:fs';
import process from 'node:process';
import type { StartOptions } from 'kommander';
import * as v from 'valibot';

const Text = v.optional(v.string());
const List = v.pipe(
  v.string(),
  v.transform((text) => text.split(',')),
);
const Members = v.pipe(
  List,
  v.transform((list) => list.map((member) => member.split('='))),
  v.array(v.strictTuple([v.string(), v.string()])),
  v.transform((pairs) => Object.fromEntries(pairs)),
);

/** Any other setting is refused, because whoever gave it would rely on it. Add what you need. */
const Settings = v.strictObject({
  nodeId: v.string(),
  data: v.string(),
  listen: v.string(),
  advertise: Text,
  members: v.optional(Members),
  join: v.optional(List),
  bootstrapExpect: v.optional(v.pipe(v.string(), v.transform(Number))),
  partitions: v.optional(v.pipe(v.union([v.number(), v.string()]), v.transform(Number))),
  balance: v.optional(v.union([v.boolean(), v.picklist(['true', 'false'])])),
  security: v.picklist(['mtls', 'shared-secret']),
  secret: Text,
  tlsCa: Text,
  tlsCertificate: Text,
  tlsKey: Text,
  http: v.string(),
  httpSecurity: v.optional(v.literal('tls')),
  httpToken: Text,
  httpTokenFile: Text,
  backupTo: Text,
  backupKey: Text,
});

/** This program has no TLS beside a shared secret, and must not seem to. */
const Checked = v.pipe(
  Settings,
  v.forward(
    v.check(({ security, tlsCa, tlsCertificate, httpSecurity }) => {
      const isForNodes = tlsCa !== undefined || (tlsCertificate !== undefined && !httpSecurity);
      return security === 'mtls' || !isForNodes;
    }),
    ['security'],
  ),
);

/** These concern only the command `kommander`. */
const othersNames = ['config', 'logLevel', 'url', 'profile', 'profileFile'];

/** @throws Error a setting is missing, wrong or unknown */
export function deployedOptions(environment = process.env): StartOptions {
  const settings = settingsIn(environment);
  const { nodeId, data, listen, advertise, members, join, bootstrapExpect, balance } = settings;
  const { tlsCertificate: certificateFile = '', tlsKey: keyFile = '', tlsCa = '' } = settings;
  const { httpToken: token, httpTokenFile: file, backupTo: to, backupKey: key } = settings;
  return {
    nodeId,
    data,
    listen,
    ...(advertise && { advertise }),
    ...(members && { members }),
    // A new node waits for its cluster for up to a day.
    ...(join && { join, joinTimeoutMs: 86_400_000 }),
    ...(bootstrapExpect !== undefined && { bootstrapExpect }),
    ...(settings.partitions !== undefined && { partitions: settings.partitions }),
    ...(balance !== undefined && { balance: String(balance) === 'true' }),
    ...(settings.security === 'mtls'
      ? { security: { mode: 'mtls', certificateFile, keyFile, caFile: tlsCa } }
      : { secret: settings.secret }),
    http: {
      listen: settings.http,
      tokens: file === undefined ? token?.split('\n') : { file },
      tls: settings.httpSecurity && { certificateFile, keyFile },
    },
    ...(to && { backup: { to, key } }),
  };
}

function settingsIn(environment: NodeJS.ProcessEnv): v.InferOutput<typeof Settings> {
  const { KOMMANDER_CONFIG: file } = environment;
  const given = JSON.parse(file ? readFileSync(file, 'utf8') : '{}') as Record<string, unknown>;
  for (const [variable, value] of Object.entries(environment)) {
    const [prefix, ...words] = variable.toLowerCase().split('_');
    const name = words.join('_').replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
    if (prefix === 'kommander') given[name] = value;
  }
  for (const name of othersNames) delete given[name];
  const { success, output, issues } = v.safeParse(Checked, given);
  if (success) return output;
  // A value may be a secret, so only names are shown.
  const names = issues.map((issue) => v.getDotPath(issue)).join(', ');
  throw new Error(`these settings are missing, wrong or unknown to settings.ts: ${names}`);
}
