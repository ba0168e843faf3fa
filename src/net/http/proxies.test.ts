// Which requests count as having come through a proxy.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { signOfProxy } from './proxies.ts';

function signOf(headers: Record<string, string>, httpVersion = '1.1'): string | undefined {
  const request = { method: 'GET', url: '/', headers, httpVersion, socket: { localPort: 7101 } };
  return signOfProxy(request, (name) => name === 'shop.example.com');
}

test('any header that a proxy adds is a sign, even an empty one', () => {
  const names = `forwarded x-forwarded-for x-forwarded-host x-forwarded-proto x-real-ip via cdn-loop
    cf-connecting-ip true-client-ip x-client-ip fly-client-ip x-azure-clientip x-original-uri
    x-envoy-external-address x-vercel-forwarded-for tailscale-user-login`;
  for (const name of names.split(/\s+/))
    assert.equal(signOf({ host: '127.0.0.1:7101', [name]: '' }), `it has the header ${name}`);
});

test('HTTP/1.0 is a sign', () => {
  assert.equal(signOf({ host: '127.0.0.1:7101' }, '1.0'), 'it uses HTTP/1.0');
});

test('the host of another server is a sign, in either header', () => {
  const hosts = `example.org example.org:7101 203.0.113.9:7101 [2001:db8::1]:7101 shop.example.com
    shop.example.com:8080 localhost.example.org:7101 127.0.0.1.example.org kommander ]`;
  const sign = 'its header Host names another server';
  for (const host of hosts.split(/\s+/)) {
    assert.equal(signOf({ host, ':authority': 'localhost' }), sign, host);
    assert.equal(signOf({ host: 'localhost', ':authority': host }), sign, host);
  }
});

test('a program of this host shows no sign, also through a tunnel to another port', () => {
  const hosts = `127.0.0.1:7101 127.0.0.2:9000 localhost LOCALHOST:9000 [::1]:7101 0.0.0.0:7101
    ::1:7101 app.localhost:7101 shop.example.com:7101`;
  const usual = { traceparent: '00', 'x-request-id': '1', 'x-amzn-trace-id': '1', cookie: 'a=b' };
  for (const host of hosts.split(/\s+/)) assert.equal(signOf({ host, ...usual }), undefined, host);
});
