// What the options of `serve` about security mean, and which do not fit together.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { readServeOptions, type ServeOptions } from '../options/serve.ts';
import { httpSecurityOf, nodeSecurityOf, openTransport } from './security.ts';

function optionsOf(flags: Record<string, string | boolean>): ServeOptions {
  const { secret, httpToken, ...others } = flags;
  const environment = {
    ...(secret ? { KOMMANDER_SECRET: `${secret}` } : {}),
    ...(httpToken ? { KOMMANDER_HTTP_TOKEN: `${httpToken}` } : {}),
  };
  const common = { nodeId: 'a', members: 'a=10.0.0.1:8001', wal: 'memory', listen: '127.0.0.1:1' };
  return readServeOptions({ flags: { ...common, ...others }, environment });
}

const own = { tlsCertificate: 'a.pem', tlsKey: 'a.key' };
const ownFiles = { certificateFile: 'a.pem', keyFile: 'a.key' };
const secret = 'x'.repeat(32);

function pinFile(t: TestContext, text: string): string {
  const directory = temporaryDirectory(t);
  const file = join(directory, 'pins.json');
  writeFileSync(file, text);
  return file;
}

test('each --security becomes the options of the transport', () => {
  const tlsCa = 'ca.pem';
  const files = { ...ownFiles, caFile: 'ca.pem' };
  const cases: [Record<string, string | boolean>, unknown][] = [
    [{}, undefined],
    [{ insecure: true, listen: '0.0.0.0:1' }, { mode: 'insecure' }],
    [
      { security: 'tls', ...own, tlsCa },
      { mode: 'tls', insecure: false, ...files },
    ],
    [
      { security: 'mtls', ...own, tlsCa, listen: '0.0.0.0:1' },
      { mode: 'mtls', ...files },
    ],
    [
      { security: 'shared-secret', secretFile: 's', listen: '0.0.0.0:1' },
      { mode: 'shared-secret', secretFile: 's' },
    ],
    [
      { security: 'shared-secret', secret, ...own, tlsCa },
      { mode: 'shared-secret', secrets: [secret], tls: files },
    ],
    [
      { security: 'shared-secret', secret, ...own, httpSecurity: 'tls' },
      { mode: 'shared-secret', secrets: [secret] },
    ],
  ];
  for (const [flags, expected] of cases) {
    assert.deepEqual(nodeSecurityOf(optionsOf(flags)), expected, JSON.stringify(flags));
    for (const transport of ['socket', 'grpc', 'rest'])
      openTransport(optionsOf({ ...flags, transport }));
  }
});

test('keys of others may be pinned in a file in place of their CA', (t) => {
  const pin = `sha256/${'A'.repeat(43)}=`;
  const flags = { security: 'mtls', ...own };
  const good = optionsOf({ ...flags, tlsPins: pinFile(t, JSON.stringify({ b: [pin] })) });
  assert.deepEqual(nodeSecurityOf(good), { mode: 'mtls', ...ownFiles, pins: { b: [pin] } });
  for (const text of ['', '[]', '{"b": "sha256/x"}', '{}']) {
    const options = optionsOf({ ...flags, tlsPins: pinFile(t, text) });
    assert.throws(() => openTransport(options), { code: 'INVALID_OPTION', message: /pins/ });
  }
});

test('what does not fit together is refused, with what to do', () => {
  const cases: [Record<string, string | boolean>, RegExp][] = [
    [{ listen: '10.0.0.1:1' }, /--listen: .*10\.0\.0\.1:1 .*--security mtls .*127.*--insecure/],
    [
      { security: 'tls', ...own, tlsCa: 'c', listen: '0.0.0.0:1' },
      /--listen: .*0\.0\.0\.0:1 without/,
    ],
    [{ security: 'mtls' }, /--security mtls needs --tls-certificate FILE; "kommander certs dev"/],
    [{ security: 'mtls', tlsCertificate: 'a' }, /--security mtls needs --tls-key FILE/],
    [{ security: 'mtls', ...own }, /--security mtls needs --tls-ca FILE.* or --tls-pins FILE/],
    [{ security: 'mtls', ...own, tlsCa: 'a', tlsPins: 'b' }, /--tls-ca and --tls-pins are both/],
    [{ security: 'shared-secret' }, /needs --secret-file FILE or KOMMANDER_SECRET/],
    [{ security: 'shared-secret', secretFile: 'a', secret }, /--secret-file and KOMMANDER_SECRET/],
    [{ security: 'shared-secret', secret: 'short' }, /shorter than 32 characters/],
    [{ security: 'shared-secret', secret, ...own }, /--security shared-secret needs --tls-ca/],
    [{ secretFile: 's' }, /--secret-file has no effect: add --security shared-secret/],
    [{ secret }, /KOMMANDER_SECRET has no effect/],
    [{ tlsCa: 'ca.pem' }, /--tls-ca has no effect: add --security mtls/],
  ];
  for (const [flags, message] of cases) {
    assert.throws(() => openTransport(optionsOf(flags)), { code: 'INVALID_OPTION', message });
  }
});

test('the HTTP API has tokens from a file or a variable, and the certificate files of the node', () => {
  const cases: [Record<string, string | boolean>, unknown][] = [
    [{}, { insecure: false }],
    [{ httpTokenFile: 't' }, { insecure: false, tokens: { file: 't' } }],
    [{ httpToken: 'abc' }, { insecure: false, tokens: { token: 'abc' } }],
    [
      { httpSecurity: 'tls', ...own, insecure: true },
      { insecure: true, tls: { mode: 'tls', files: ownFiles } },
    ],
    [
      { httpSecurity: 'mtls', ...own, tlsCa: 'c', httpTokenFile: 't' },
      {
        insecure: false,
        tls: { mode: 'mtls', files: { ...ownFiles, caFile: 'c' } },
        tokens: { file: 't' },
      },
    ],
  ];
  for (const [flags, expected] of cases)
    assert.deepEqual(httpSecurityOf(optionsOf(flags)), expected);
  const wrong: [Record<string, string | boolean>, RegExp][] = [
    [{ httpTokenFile: 't', httpToken: 'x' }, /--http-token-file and KOMMANDER_HTTP_TOKEN are both/],
    [{ httpSecurity: 'tls' }, /--http-security tls needs --tls-certificate FILE/],
    [{ httpSecurity: 'mtls', ...own }, /--http-security mtls needs --tls-ca FILE/],
  ];
  for (const [flags, message] of wrong) {
    assert.throws(() => httpSecurityOf(optionsOf(flags)), { code: 'INVALID_OPTION', message });
  }
});
