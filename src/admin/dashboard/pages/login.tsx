import type { VNode } from 'preact';
import type { Caller } from '../../control/route.js';
import { NEVER, useLoad } from '../loading.js';
import { hadSession, logIn } from '../requests.js';
import { signOnLink } from '../sign-on.js';
import { Form, Input, type Values } from '../widgets/forms.js';
import { Card, Notice } from '../widgets/layout.js';

export function LoginPage(props: {
  readonly error: string | undefined;
  readonly onLogin: (caller: Caller) => void;
}): VNode {
  const submit = async ({ key, secret }: Values) =>
    props.onLogin(await logIn({ key: key!, secret: secret! }));
  const publicUrl = useLoad('GET /api/v1/sign-on', {}, NEVER).data?.publicUrl;
  return (
    <main class="login">
      <h1 class="brand">
        <img src="dashboard/icon.svg" alt="" width="36" height="36" /> ShoalMQ
      </h1>
      {props.error ? (
        <Notice tone="bad">{props.error}</Notice>
      ) : hadSession() ? (
        <Notice tone="warn">
          Your session has ended. That happens after 12 hours, when the node restarts, and when the key is
          deleted.{publicUrl && ' A session from single sign-on may end sooner.'}
        </Notice>
      ) : (
        <p>You are not logged in. The dashboard shows clients and their messages, so it needs a login.</p>
      )}
      {publicUrl && (
        <Card title="Single sign-on">
          <div class="row">
            <a class="button primary" href={signOnLink(publicUrl)}>
              Sign on with your organisation
            </a>
          </div>
        </Card>
      )}
      <Card title="Log in with a link">
        <p>
          There is no default password. Run this in the folder in which the broker was started, and open the
          link that it prints:
        </p>
        <pre>npx shoalmq dashboard</pre>
        <p class="muted">
          Leave out <code>npx</code> if <code>shoalmq</code> is on the PATH.
        </p>
      </Card>
      <Card title="Log in with an API key">
        <Form action="Log in" onSubmit={submit} isStacked>
          <Input label="Key" name="key" required />
          <Input label="Secret" name="secret" blanks="trim" type="password" required />
        </Form>
      </Card>
    </main>
  );
}
