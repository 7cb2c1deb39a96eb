/** Form that posts one line of text, or a fixed `value`, and shows a refusal. */
import { type SubmitEvent, useState } from 'react';
import { post } from './api.js';

interface Props {
  path: string;
  button: string;
  /** Name of the text field. Without it, the form is only a button. */
  label?: string;
  value?: string;
  /** Gets the draft after each edit. */
  onEdit?: (draft: string) => void;
  onDone?: () => void;
}

export function Form({ path, button, label, value, onEdit, onDone }: Props) {
  const [draft, setDraft] = useState('');
  const [problem, setProblem] = useState<string>();

  function edit(text: string) {
    setDraft(text);
    onEdit?.(text);
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    edit('');
    const { error, warning } = await post(path, { text: value ?? draft });
    if (error) setDraft((newer) => newer || draft);
    setProblem(error ?? warning);
    onDone?.();
  }

  return (
    <form onSubmit={submit}>
      {label && (
        <input aria-label={label} placeholder={label} value={draft} onChange={(e) => edit(e.target.value)} required />
      )}
      <button>{button}</button>
      {problem && <p role="alert">{problem}</p>}
    </form>
  );
}
