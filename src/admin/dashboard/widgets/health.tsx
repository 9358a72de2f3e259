import type { VNode } from 'preact';
import { messageOf, NO_RESPONSE } from '../requests.js';
import { useSession } from '../session.js';
import { findingsText, visible } from '../values/format.js';
import { Badge, Link, type Tone } from './layout.js';

interface Finding {
  readonly name?: string;
  readonly tone: Tone;
  readonly what: string;
  readonly remedy: string;
}

interface Health {
  readonly tone: Tone;
  readonly summary: string;
  readonly findings: readonly Finding[];
}

const CHECKING: Health = { tone: 'plain', summary: 'Checking…', findings: [] };

/** The findings of these features link to the page of the same name. */
const PAGES = ['bridges', 'queues', 'dead-letters', 'lag'];

/** A state that could not be refreshed is not shown, because it may be green although the node is dead. */
function useHealth(): Health {
  const { data, error } = useSession().health;
  if (error) {
    const summary =
      error.status === NO_RESPONSE ? 'This node does not answer' : 'The state of health is unknown';
    const remedy =
      'The page keeps trying. In a cluster, the dashboard of another node shows the present state.';
    return { tone: 'bad', summary, findings: [{ tone: 'bad', what: messageOf(error), remedy }] };
  }
  if (data === undefined) return CHECKING;
  const findings = data.findings.map(
    ({ name, severity, what, remedy }): Finding => ({
      name,
      tone: severity === 'wrong' ? 'bad' : 'warn',
      what,
      remedy,
    }),
  );
  const problems = findings.filter(({ tone }) => tone === 'bad').length;
  const summary = findingsText(problems, findings.length - problems);
  if (data.health === 'red') return { tone: 'bad', summary, findings };
  if (data.health === 'yellow') return { tone: 'warn', summary, findings };
  return { tone: 'good', summary: 'Healthy', findings };
}

export function HealthBadge(): VNode {
  const { tone, summary } = useHealth();
  return (
    <Link to="" class="health-link">
      <Badge tone={tone}>{summary}</Badge>
    </Link>
  );
}

/** `missing` names the nodes that the page's own request has missed, which may be later than that for the health. */
export function HealthPanel({
  about,
  missing,
}: {
  readonly about: string | undefined;
  readonly missing: readonly string[];
}): VNode {
  const health = useHealth();
  const { tone, summary, findings } = health.tone === 'good' && missing.length > 0 ? CHECKING : health;
  return (
    <section class={`health notice ${tone}`} aria-label="Health">
      <p role="status">
        <strong>{summary}</strong> {tone === 'good' && <span class="muted">{about}</span>}
      </p>
      {findings.map(({ name = '', tone, what, remedy }) => (
        <p key={what} class={`finding ${tone}`}>
          <b>{visible(what)}</b> {visible(remedy)} {PAGES.includes(name) && <Link to={name}>Details</Link>}
        </p>
      ))}
    </section>
  );
}
