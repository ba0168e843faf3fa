// Which security options are valid, and the errors for others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkedSecurity, type SecurityOptions } from './security-options.ts';

const pin = `sha256/${Buffer.alloc(32, 7).toString('base64')}`;
const pair = { certificateFile: 'a.pem', keyFile: 'a.key' };
const files = { ...pair, caFile: 'ca.pem' };
const secret = 'x'.repeat(32);

test('valid options are copied as they are', () => {
  const valid: SecurityOptions[] = [
    { mode: 'insecure' },
    { mode: 'tls', ...files },
    { mode: 'tls', ...files, insecure: true },
    { mode: 'mtls', ...files },
    { mode: 'mtls', ...pair, pins: { a: pin, b: [pin, pin] } },
    { mode: 'shared-secret', secretFile: 'secrets' },
    { mode: 'shared-secret', secrets: [secret, secret, secret, secret], tls: files },
  ];
  for (const options of valid) {
    const checked = checkedSecurity(options);
    assert.deepEqual(checked, options);
    assert.notEqual(checked, options);
  }
});

test('the error for an invalid option names it, and says what to do', () => {
  const cases: [options: unknown, option: string, message: RegExp][] = [
    [undefined, 'security', /is undefined; expected an object/],
    ['mtls', 'security', /is "mtls"; expected an object/],
    [{}, 'security.mode', /"insecure" or "tls" or "mtls" or "shared-secret"/],
    [{ mode: 'toString' }, 'security.mode', /is "toString"/],
    [
      { mode: 'insecure', caFile: 'x' },
      'security.caFile',
      /of mode insecure is not known; the options are mode$/,
    ],
    [{ mode: 'mtls', ...files, insecure: true }, 'security.insecure', /is not known/],
    [{ mode: 'tls', ...files, insecure: 'yes' }, 'security.insecure', /is "yes"; expected true or/],
    [
      { mode: 'mtls', keyFile: 'x', caFile: 'x' },
      'security.certificateFile',
      /is missing; expected the file/,
    ],
    [{ mode: 'mtls', ...files, keyFile: '' }, 'security.keyFile', /is ""; expected the file/],
    [{ mode: 'mtls', ...pair }, 'security.caFile', /is missing: .* or give pins/],
    [{ mode: 'mtls', ...files, pins: { a: pin } }, 'security.pins', /leave one of them out/],
    [{ mode: 'mtls', ...pair, pins: {} }, 'security.pins', /is empty/],
    [{ mode: 'mtls', ...pair, pins: { a: [] } }, 'security.pins', /no key for a/],
    [{ mode: 'mtls', ...pair, pins: { 'a/b': pin } }, 'security.pins', /has the name "a\/b"/],
    [{ mode: 'mtls', ...pair, pins: { a: 'sha256/short=' } }, 'security.pins', /"sha256\/short="/],
    [{ mode: 'mtls', ...pair, pins: { a: pin.slice(7) } }, 'security.pins', /it is sha256\//],
    [{ mode: 'mtls', ...pair, pins: { a: pin.replace('c=', 'd=') } }, 'security.pins', /it is/],
    [{ mode: 'shared-secret' }, 'security.secretFile', /is missing: .* or give secrets/],
    [
      { mode: 'shared-secret', secretFile: 'x', secrets: [secret] },
      'security.secrets',
      /leave one/,
    ],
    [{ mode: 'shared-secret', secrets: secret }, 'security.secrets', /expected a list of strings/],
    [{ mode: 'shared-secret', secrets: [1] }, 'security.secrets', /expected a list of strings/],
    [{ mode: 'shared-secret', secrets: [] }, 'security.secrets', /holds no secret/],
    [{ mode: 'shared-secret', secretFile: 'x', tls: pair }, 'security.tls.caFile', /is missing/],
    [{ mode: 'shared-secret', secretFile: 'x', tls: true }, 'security.tls', /expected an object/],
    [
      { mode: 'shared-secret', secretFile: 'x', tls: { ...files, mode: 'tls' } },
      'security.tls.mode',
      /is not known/,
    ],
  ];
  for (const [options, option, message] of cases) {
    assert.throws(() => checkedSecurity(options as SecurityOptions), {
      code: 'INVALID_OPTION',
      message,
      details: { option },
    });
  }
});

test('a secret that is too short is refused and not shown', () => {
  const short = 'y'.repeat(31);
  assert.throws(
    () => checkedSecurity({ mode: 'shared-secret', secrets: [secret, short] }),
    (error: Error) =>
      /secret 2 is shorter than 32/.test(error.message) && !/yy|xx/.test(error.message),
  );
});
