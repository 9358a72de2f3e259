import type { VNode } from 'preact';
import type { Settings } from '../../../broker/records/definitions.js';
import type { ChainDefinition } from '../../ops/definitions/report.js';
import { effectText, WITHOUT_CHAIN } from '../../ops/definitions/words.js';
import { NEVER, useLoad } from '../loading.js';
import { messageOf } from '../requests.js';
import { administersCluster, useSession } from '../session.js';
import { visible } from '../values/format.js';
import { type FieldsByKind, FilesOnly, useDefinitions, useFields } from '../widgets/definitions.js';
import { SettingChange } from '../widgets/deletion.js';
import { Await, Badge, Card, Heading, Link, Name, Notice, When } from '../widgets/layout.js';
import { CHAIN_PATH, ChainDialog, linkKindOf, problemsOf } from './chain-form.js';

const TEXTS = {
  login: {
    title: 'Authentication',
    about: 'The first source that knows a client decides whether it may connect.',
    otherwise: 'All other clients are refused.',
  },
  rights: {
    title: 'Permissions',
    about: 'The first source with a matching rule decides whether a client may use a topic.',
    otherwise: 'Everything else is denied.',
  },
} as const;

const isOpen = ({ source, links, problem }: ChainDefinition) =>
  source === 'none' && links.length === 0 && !problem;
/** Names the listeners that admit clients without a user name. The text is empty if there are none. */
const anonymousListenersOf = ({ anonymousListeners = [] }: ChainDefinition) => anonymousListeners.join(', ');

export function ChainsPage(): VNode {
  const loaded = useDefinitions();
  const fields = useFields(loaded);
  return (
    <>
      <Heading
        title="Authentication and permissions"
        about="The sources that decide on clients, for all nodes and tenants."
      />
      {loaded.data?.isEnabled === false && <FilesOnly />}
      <Await loaded={loaded}>
        {({ chains }) => (
          <div class="columns">
            {chains.map(chain => (
              <ChainCard key={chain.name} chain={chain} fields={fields?.[chain.name]} />
            ))}
          </div>
        )}
      </Await>
    </>
  );
}

function ChainCard(props: {
  readonly chain: ChainDefinition;
  readonly fields: FieldsByKind | undefined;
}): VNode {
  const { chain, fields } = props;
  const { name, source, changedAtMs } = chain;
  const { title, about } = TEXTS[name];
  const changing = (done: string) => ({
    version: chain.version,
    input: { name },
    onDone: () => done,
  });
  return (
    <Card title={title} aside={badgeOf(chain)}>
      <p class="muted">{about}</p>
      <ChainState chain={chain} />
      {chain.notes.map(text => (
        <Notice key={text} tone="plain">
          {text}
        </Notice>
      ))}
      {source === 'file' && (
        <footer class="muted">
          The section <code>auth</code> of the configuration defines this chain.
        </footer>
      )}
      {source !== 'file' && fields && (
        <footer class="row">
          <ChainDialog chain={chain} fields={fields} />
          {chain.hasPrevious && (
            <SettingChange
              action="Undo"
              title="Undo the last change?"
              route={`POST ${CHAIN_PATH}/undo`}
              {...changing('The previous chain is in force.')}
            >
              <p>The previous chain returns with its secrets.</p>
            </SettingChange>
          )}
          {chain.isStored && (
            <SettingChange
              action="Delete"
              title="Delete this chain?"
              route={`DELETE ${CHAIN_PATH}`}
              {...changing('The chain was deleted.')}
            />
          )}
          {changedAtMs !== undefined && (
            <span class="muted grow number">
              Changed <When atMs={changedAtMs} />
            </span>
          )}
        </footer>
      )}
    </Card>
  );
}

function ChainState({ chain }: { readonly chain: ChainDefinition }): VNode {
  const { name, links, problem } = chain;
  const anonymous = anonymousListenersOf(chain);
  return (
    <>
      {problem && <Notice tone="bad">Clients are refused: {visible(problem)}.</Notice>}
      {problemsOf(chain).map(text => (
        <Notice key={text} tone="bad">
          {text}
        </Notice>
      ))}
      {isOpen(chain) && (
        <Notice tone={name === 'login' ? 'warn' : 'plain'}>{messageOf(WITHOUT_CHAIN[name])}</Notice>
      )}
      {links.length > 0 && (
        <>
          <ol class="chain">
            {links.map(linkItem)}
            {anonymous && linkItem({ kind: `Clients without a user name, on ${anonymous}` }, links.length)}
          </ol>
          <p>{TEXTS[name].otherwise}</p>
        </>
      )}
    </>
  );
}

function badgeOf(chain: ChainDefinition): VNode {
  if (chain.failures?.length) return <Badge tone="bad">failing</Badge>;
  if (chain.source === 'file') return <Badge tone="plain">read-only</Badge>;
  if (chain.problem) return <Badge tone="bad">not applied</Badge>;
  if (isOpen(chain))
    return chain.name === 'login' ? (
      <Badge tone="warn">open</Badge>
    ) : (
      <Badge tone="plain">stored rules</Badge>
    );
  return anonymousListenersOf(chain) ? (
    <Badge tone="warn">admits anonymous clients</Badge>
  ) : (
    <Badge tone="good">in force</Badge>
  );
}

function linkItem({ kind, jwksUrl, url = jwksUrl, query }: Settings, at: number): VNode {
  const { title, about } = linkKindOf(kind);
  return (
    <li key={at}>
      <strong>{kind === 'users' || kind === 'rules' ? <Link to="users">{title}</Link> : title}</strong>
      <div class="muted">{typeof url === 'string' ? <Name text={url} /> : about}</div>
      {typeof query === 'string' && <pre>{visible(query, true)}</pre>}
    </li>
  );
}

const STORED_USERS = { name: 'login', body: { links: [{ kind: 'users' }] } } as const;

/**
 * Returns the advice on how to put the stored users in force while the broker has no chain of logins, or null if there are
 * no users yet. It returns undefined if the caller cannot see the chains.
 */
export function useLoginAdvice(recordCount: number): VNode | null | undefined {
  const { data, error } = useDefinitions();
  const { caller } = useSession();
  const isLoading = administersCluster(caller) && !data && !error;
  if (isLoading) return null;
  const chain = data?.chains.find(one => one.name === 'login');
  if (chain === undefined || !isOpen(chain)) return undefined;
  if (recordCount === 0) return null;
  return (
    <Notice tone="warn">
      <strong>Authentication is not required, so a client with a wrong password is admitted too.</strong> To
      require it, start each node with <code>auth.requireLogins: true</code>, and without{' '}
      <code>auth.anonymous</code>.
      <Forecast key={recordCount} />
    </Notice>
  );
}

function Forecast(): VNode {
  const { data, error } = useLoad(`POST ${CHAIN_PATH}/test`, STORED_USERS, NEVER);
  if (data) return <p>{effectText(data)}</p>;
  return <p>{error ? visible(messageOf(error)) : 'Counting the connected clients…'}</p>;
}
