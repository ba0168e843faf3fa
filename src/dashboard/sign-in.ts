// The form for the token. It leaves the address as it is, so the requested page appears after the
// user has signed in.

import { html, nothing, type TemplateResult } from 'lit-html';
import { notice } from './parts.ts';
import { refresh } from './polling.ts';
import { tokenKey } from './requests.ts';
import { state } from './state.ts';

export function signInForm(): TemplateResult {
  const submit = (event: Event): void => {
    event.preventDefault();
    const input = document.getElementById('token') as HTMLInputElement;
    sessionStorage.setItem(tokenKey, input.value.trim().replace(/\s+read-only$/, ''));
    input.value = '';
    void refresh();
  };
  return html`<form class="card sign-in" @submit=${submit}>
    <h1>Sign in</h1>
    <p class="muted">Enter a token of this node's HTTP API. It is kept in this tab only.</p>
    <label>Token <input id="token" type="password" required pattern="[ -~]+" /></label>
    <div role="alert">
      ${state.signIn === 'wrong-token' ? notice('critical', 'This node does not accept the token.') : nothing}
      ${state.signIn === 'keys-only' ? notice('critical', 'This token is for keys alone. Enter a full or read-only token.') : nothing}
    </div>
    ${isSecureContext ? nothing : notice('warning', 'This connection is not encrypted: others on the network can read the token.')}
    <button class="primary">Sign in</button>
  </form>`;
}
