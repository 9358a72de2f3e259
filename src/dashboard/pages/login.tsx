import type { VNode } from 'preact';
import type { Caller } from '../../control/route.js';
import { logIn } from '../requests.js';
import { Form, Input, type Values } from '../widgets/forms.js';
import { Card, Notice } from '../widgets/layout.js';

export function LoginPage(props: {
  readonly error: string | undefined;
  readonly onLogin: (caller: Caller) => void;
}): VNode {
  const submit = async ({ key, secret }: Values) =>
    props.onLogin(await logIn({ key: key!, secret: secret! }));
  return (
    <main class="login">
      <h1 class="brand">
        <img src="dashboard/icon.svg" alt="" width="36" height="36" /> ShoalMQ
      </h1>
      {props.error && <Notice tone="bad">{props.error}</Notice>}
      <Card title="Log in with a link">
        <p>
          There is no default password. Run this on the broker's machine, and open the link that it prints:
        </p>
        <pre>shoalmq dashboard</pre>
      </Card>
      <Card title="Log in with an API key">
        <Form action="Log in" onSubmit={submit} isStacked>
          <Input label="Key" name="key" required />
          <Input label="Secret" name="secret" type="password" required />
        </Form>
      </Card>
    </main>
  );
}
