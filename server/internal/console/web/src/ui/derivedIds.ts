// Shows the derived ids in an editor as the names of their objects. The text keeps the ids, which hold an object
// together when it is renamed.
import { Decoration, type DecorationSet, EditorView, MatchDecorator, ViewPlugin, WidgetType } from "@codemirror/view";

class Name extends WidgetType {
  constructor(readonly text: string) {
    super();
  }
  override eq(other: Name) {
    return other.text === this.text;
  }
  override toDOM() {
    const title = "muster derived this id. To change it, delete it and write another.";
    return Object.assign(document.createElement("span"), { className: "derived", textContent: this.text, title });
  }
  override ignoreEvent() {
    return false;
  }
}

/** `names` has display names by id. Other hashes are replaced only where they are the value of `id`. */
export function derivedIds(names: Record<string, string>) {
  const known = new Map(Object.entries(names));
  const decorator = new MatchDecorator({
    regexp: /((?<![\w.-])id: )?("?)([\w.-]{16,})\2(?!:)/g,
    decorate(add, from, to, [, key = "", , id = ""]) {
      const name = known.get(id) ?? (key && /^[0-9a-f]{40}$/.test(id) ? "derived" : "");
      if (name) add(from + key.length, to, Decoration.replace({ widget: new Name(key ? "derived" : name) }));
    },
  });
  const plugin = ViewPlugin.define(
    (view) => ({
      marks: decorator.createDeco(view) as DecorationSet,
      update(update) {
        this.marks = decorator.updateDeco(update, this.marks);
      },
    }),
    { decorations: ({ marks }) => marks },
  );
  return [
    plugin,
    EditorView.atomicRanges.of((view) => view.plugin(plugin)?.marks ?? Decoration.none),
    EditorView.theme({
      ".derived": {
        padding: "1px 6px",
        borderRadius: "4px",
        background: "color-mix(in srgb, var(--muted) 12%, var(--panel))",
        color: "var(--text)",
      },
    }),
  ];
}
