import type { VNode } from 'preact';
import type { Live } from '../live.js';
import { Badge, Button } from './layout.js';

export function LiveControl({ live: { state, restart, stop } }: { readonly live: Live }): VNode {
  const isStopped = state === 'stopped';
  return (
    <span class="row">
      <Badge tone={state === 'running' ? 'good' : 'plain'}>{state === 'running' ? 'live' : state}</Badge>
      <Button onClick={isStopped ? restart : stop}>{isStopped ? 'Resume' : 'Pause'}</Button>
    </span>
  );
}
