import type { ComponentChildren, VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { localText } from '../../../common/base/io/date-text.js';
import { silenceOf } from '../../../common/clients/words.js';
import type { Pages } from '../../api/calls.js';
import type { Loaded } from '../loading.js';
import { linkTo, type Params } from '../location.js';
import { messageOf } from '../requests.js';
import { useSession } from '../session.js';
import { visible, visibleName } from '../values/format.js';

interface Parent {
  readonly children?: ComponentChildren;
}

export type Tone = 'good' | 'warn' | 'bad' | 'plain' | 'accent';

/** Renders a page's title and purpose, with its controls beside them. */
export function Heading(
  props: Parent & { readonly title: ComponentChildren; readonly about?: ComponentChildren },
): VNode {
  return (
    <header class="heading">
      <div>
        <h1>{props.title}</h1>
        {props.about && <p class="muted">{props.about}</p>}
      </div>
      <div class="row">{props.children}</div>
    </header>
  );
}

export function Card(props: Parent & { readonly title?: string; readonly aside?: ComponentChildren }): VNode {
  return (
    <section class="card" aria-label={props.title}>
      {props.title && (
        <header>
          <h2>{props.title}</h2>
          {props.aside}
        </header>
      )}
      {props.children}
    </section>
  );
}

export function Empty({ title, children }: Parent & { readonly title: string }): VNode {
  return (
    <div class="empty">
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

export function EmptyCard(props: Parent & { readonly title: string }): VNode {
  return (
    <Card>
      <Empty {...props} />
    </Card>
  );
}

export function Notice({ tone, children }: Parent & { readonly tone: Tone }): VNode {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      {children}
    </div>
  );
}

export function Notices({
  tone,
  texts,
}: {
  readonly tone: Tone;
  readonly texts: readonly string[];
}): VNode[] {
  return texts.map(text => (
    <Notice key={text} tone={tone}>
      {visible(text)}
    </Notice>
  ));
}

type ButtonProps = Parent & { readonly onClick: () => unknown };

/** Renders a button that submits no form. */
export function Button(props: ButtonProps): VNode {
  return <button type="button" {...props} />;
}

export function SmallButton(props: ButtonProps): VNode {
  return <button type="button" class="small" {...props} />;
}

export function Badge({ tone, children }: Parent & { readonly tone: Tone }): VNode {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** Renders text that a client has chosen, such as its id or a topic. */
export function Name({ text }: { readonly text: string }): VNode {
  return <bdi class="name">{visibleName(text)}</bdi>;
}

type LinkTarget = { readonly to: string; readonly params?: Params };

/** Renders a link to a page. It keeps the chosen tenant, which only the operator changes. */
export function Link(props: Parent & LinkTarget & { readonly class?: string }): VNode {
  const { tenant } = useSession();
  return (
    <a class={props.class} href={linkTo(props.to, { tenant, ...props.params })}>
      {props.children}
    </a>
  );
}

export function NameLink({ text, ...target }: LinkTarget & { readonly text: string }): VNode {
  return (
    <Link {...target}>
      <Name text={text} />
    </Link>
  );
}

export function ClientLink(props: {
  readonly clientId: string;
  readonly tenant?: string | undefined;
}): VNode {
  return <NameLink to="client" params={{ id: props.clientId, of: props.tenant }} text={props.clientId} />;
}

/** Renders a time relative to now, with the exact time as its tooltip. */
export function When({ atMs }: { readonly atMs: number }): VNode {
  const agoMs = Date.now() - atMs;
  const date = new Date(atMs);
  return (
    <time dateTime={date.toISOString()} title={date.toLocaleString()}>
      {agoMs > -2_000 ? `${duration(agoMs)} ago` : `in ${duration(-agoMs)}`}
    </time>
  );
}

/** Says when data was read, unless it is always current. */
export function ReadAt({
  loaded,
  what = 'Read',
}: {
  readonly loaded: Loaded<unknown>;
  readonly what?: string;
}): VNode | null {
  if (loaded.isCurrent) return null;
  return (
    <span class="row read-at">
      {loaded.atMs !== undefined && (
        <span class="muted">
          {what} at {localText(loaded.atMs)}
        </span>
      )}
      <SmallButton onClick={loaded.reload}>Refresh</SmallButton>
    </span>
  );
}

/** Renders labelled values, and leaves out those that are undefined. */
export function Facts({ facts }: { readonly facts: Readonly<Record<string, ComponentChildren>> }): VNode {
  const given = Object.entries(facts).filter(([, value]) => value !== undefined);
  return (
    <dl class="facts">
      {given.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Renders loaded data, below its latest error and the nodes that did not answer. Data that is old is dimmed. */
export function Await<T extends object>(props: {
  readonly loaded: Loaded<T>;
  /** Takes the place of the answer's warnings, unless it is undefined. */
  readonly notice?: ComponentChildren;
  readonly children: (data: T) => ComponentChildren;
}): VNode {
  const { data, error, atMs } = props.loaded;
  const { missing = [], warnings = [] } = (data ?? {}) as Partial<Pages<unknown>>;
  const isExplained = props.notice === undefined && warnings.some(one => one.includes(silenceOf(missing)));
  return (
    <>
      {error && (
        <Notice tone="bad">
          {visible(messageOf(error))}
          {atMs !== undefined && ` This is the state of ${new Date(atMs).toLocaleTimeString('en-GB')}.`}
        </Notice>
      )}
      {missing.length > 0 && !isExplained && (
        <Notice tone="warn">This is incomplete, because {missing.join(', ')} did not answer.</Notice>
      )}
      {props.notice}
      {props.notice === undefined && <Notices tone="warn" texts={warnings} />}
      {data === undefined ? (
        !error && <p class="empty muted">Loading…</p>
      ) : (
        <div class={error ? 'stack old' : 'stack'}>{props.children(data)}</div>
      )}
    </>
  );
}
