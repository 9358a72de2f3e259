/** The form of a search. It keeps no conditions: it shows those of the address, and puts the entered ones there. */
import type { ComponentChildren, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { reloadPage } from '../loading.js';
import { linkWith, type Params, refine } from '../location.js';
import { useSession } from '../session.js';
import { Form, Input, Select, type Values } from './forms.js';
import { Name, Notice } from './layout.js';

interface SearchProps {
  /** The conditions of the results, by the names of their fields, which are those of the address. */
  readonly values: Params;
  readonly fields: ComponentChildren;
  /** Converts the texts of the fields, if the address has them in another form. */
  readonly forAddress?: (texts: Params) => Params;
  /** Buttons that fill in some fields, and then search. */
  readonly presets?: Readonly<Record<string, Params>>;
  readonly hint?: ComponentChildren;
  readonly action?: string;
  readonly isCard?: boolean;
  readonly onEdit?: (entered: Values) => void;
  /** Repeats a search whose conditions have stayed the same. By default, the page loads its data again. */
  readonly onRepeat?: () => void;
  /** The results. They cannot be used while the fields have other conditions. */
  readonly children: ComponentChildren;
}

export function Search({
  values,
  presets,
  action = 'Search',
  forAddress = texts => texts,
  ...props
}: SearchProps): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const [isEdited, setEdited] = useState(false);
  const form = () => frame.current!.querySelector('form')!;
  const holds = (wanted: Params) =>
    Object.entries(wanted).every(([name, text = '']) => text === (values[name] ?? ''));
  const onInput = () => {
    const entered = Object.fromEntries(new FormData(form())) as Values;
    setEdited(!holds(entered));
    props.onEdit?.(entered);
  };
  const fill = (texts: Params) => {
    for (const [name, value = ''] of Object.entries(texts))
      Object.assign(form().elements.namedItem(name)!, { value, defaultValue: value });
    onInput();
  };
  useLayoutEffect(() => fill(values), [useSession().params]);
  const submit = (entered: Values) => {
    const isSame = linkWith(forAddress({ ...values, ...entered })) === linkWith(forAddress(values));
    fill(isSame ? values : entered);
    if (isSame) (props.onRepeat ?? reloadPage)();
    else refine(forAddress(entered));
  };
  const press = (preset: Params) => {
    fill(preset);
    form().requestSubmit();
  };
  const presetButton = ([label, preset]: [string, Params]) => (
    <button key={label} type="button" aria-pressed={holds(preset)} onClick={() => press(preset)}>
      {label}
    </button>
  );
  return (
    <>
      <div ref={frame} class={props.isCard ? 'card' : 'stack'} onInput={onInput}>
        <Form action={action} onSubmit={submit}>
          {props.fields}
        </Form>
        {presets && (
          <div class="row">
            <span class="tabs">{Object.entries(presets).map(presetButton)}</span>
            <span class="muted">{props.hint}</span>
          </div>
        )}
      </div>
      <div class="results">
        <div class={isEdited ? 'stack old' : 'stack'} inert={isEdited}>
          {props.children}
        </div>
        {isEdited && <Notice tone="accent">Press {action} to apply these conditions.</Notice>}
      </div>
    </>
  );
}

/** The conditions of a search by their query parameters. */
export type Conditions = Readonly<Record<string, { readonly label: string; readonly example: string }>>;

/** Renders a search by one of several conditions, which the address names as `by` and `text`. */
export function SearchBy(
  props: Omit<SearchProps, 'fields'> & {
    readonly conditions: Conditions;
    readonly fields?: ComponentChildren;
    readonly isRequired?: boolean;
  },
): VNode {
  const { conditions, isRequired = false } = props;
  const { by = '' } = props.values;
  const [chosen, choose] = useState<string | undefined>(by);
  const options = Object.entries(conditions).map(([name, { label }]) => [name, label] as const);
  const example = conditions[chosen ?? by]?.example;
  const fields = (
    <>
      <Select label="Condition" name="by" options={options} />
      <Input label="Text" name="text" blanks="ask" placeholder={example} required={isRequired} />
      {props.fields}
    </>
  );
  return (
    <Search {...props} fields={fields} onEdit={entered => choose(entered.by)}>
      {!Object.hasOwn(conditions, by) && (
        <Notice tone="bad">
          The address has the unknown condition <Name text={by} />, which is ignored. Choose one from the
          list.
        </Notice>
      )}
      {props.children}
    </Search>
  );
}

/** Returns the query of a search, which is empty unless it has a known condition and a text. */
export function queryOf<Known extends Conditions>(
  conditions: Known,
  by: string,
  text: string,
): { readonly [Name in keyof Known]?: string } {
  return text !== '' && Object.hasOwn(conditions, by) ? ({ [by]: text } as Record<keyof Known, string>) : {};
}
