// Sign-up, login and logout. Each reloads all tabs, which drops their tokens and answers.

'use client';

import { createAuthClient } from 'better-auth/react';
import { useEffect, useState } from 'react';

const { signIn, signUp, signOut } = createAuthClient();

function reloadAll() {
  new BroadcastChannel('login').postMessage('changed');
  location.reload();
}

function useReloadWithOtherTabs() {
  useEffect(() => {
    const channel = new BroadcastChannel('login');
    channel.onmessage = () => location.reload();
    return () => channel.close();
  }, []);
}

export function Login() {
  useReloadWithOtherTabs();
  const [problem, setProblem] = useState<string>();
  const sending = (isNew: boolean) => async (form: FormData) => {
    const [email, password] = [String(form.get('email')), String(form.get('password'))];
    const { error } = await (isNew
      ? signUp.email({ email, password, name: email })
      : signIn.email({ email, password }));
    if (error) setProblem(error.message ?? error.statusText);
    else reloadAll();
  };
  return (
    <form action={sending(false)} style={{ display: 'grid', gap: '0.5rem' }}>
      <input name="email" type="email" aria-label="E-mail" placeholder="E-mail" required />
      <input
        name="password"
        type="password"
        aria-label="Password"
        placeholder="Password"
        required
      />
      <button type="submit">Log in</button>
      <button type="submit" formAction={sending(true)}>
        Sign up
      </button>
      {problem && <p role="alert">{problem}</p>}
    </form>
  );
}

export function Logout() {
  useReloadWithOtherTabs();
  return (
    <button type="button" onClick={() => signOut().then(reloadAll)}>
      Log out
    </button>
  );
}
