"""Writes the typed part of the Java client: a class for each service, record and kind of error."""

from __future__ import annotations

import html
import re
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import quorate
from quorate.ops.generators import grpc_rules as rules
from quorate.ops.generators.specification import Dependencies, commented
from quorate.primitives.handles.marks import ALONE, READ, WRITE, get_request_kind
from quorate.router.languages.schema import FILE, Field, Message, Method, Schema, Service, camel

FOLDER: Final = FILE.parent / "java" / "src" / "generated" / "quorate"
HEAD: Final = "// Do not edit: `make generated` writes this file from the Python handles.\npackage quorate;\n"
IMPORTS: Final = (
    "com.fasterxml.jackson.core.type.TypeReference",
    "java.time.Duration",
    "java.util.Collection",
    "java.util.List",
    "java.util.Map",
    "java.util.Optional",
    "java.util.concurrent.CompletableFuture",
    "java.util.concurrent.CompletionStage",
    "java.util.function.Consumer",
    "java.util.function.Function",
    "java.util.function.UnaryOperator",
)
SCALARS: Final = {
    "bool": ("Boolean", "Codec.BOOL"),
    "int": ("Long", "Codec.INT"),
    "str": ("String", "Codec.STR"),
    "bytes": ("byte[]", "Codec.BYTES"),
    "seconds": ("Duration", "Codec.SECONDS"),
    "key": ("K", "k"),
    "value": ("V", "v"),
    "position": ("String", "Codec.STR"),
    "held": ("Held", "Codec.HELD"),
}
"""Maps each scalar type of the API to its Java type and its codec."""
ADDED_LAST: Final = {"TaskInfo": '""'}
"""Records that gained their last component after they were released, each with that component's default
value."""
UNBOXED: Final = {"Boolean": "boolean", "Long": "long", "Void": "void"}
RESERVED: Final = {"new": "updated", "wait": "await", "default": "fallback"}
NEIGHBOURS: Final = frozenset({"ceiling", "floor", "higher", "lower"})
"""Read methods that may return a different key from the one passed to them."""
_TIMED_OUT: Final = "The time limit is over. The error says whether the call may have taken effect."
_COMPUTE: Final = """\
/**
 * Stores the function's result, and returns it. The function gets the present value, or null if there is
 * none. If another client writes meanwhile, it is called again. The options are those of {@code replace}.
 */
public V compute(%sUnaryOperator<V> function, Option... options) {
    long deadline = Clock.deadline(new Options("compute", options).take("timeout", Codec.SECONDS));
    while (true) {
        var old = entry(%sOptions.until(deadline, Option.read(ReadLevel.LINEARIZABLE))).orElse(null);
        V value = function.apply(old == null ? null : old.value());
        var rest = Options.until(deadline, options);
        if (%s) {
            return value;
        }
    }
}
"""
_OF_MAPS: Final = _COMPUTE % (
    "K key, ",
    "key, ",
    "old == null ? putIfAbsent(key, value, rest) : replace(key, value, old.revision(), rest)",
)
BY_HAND: Final = {
    "Map": _OF_MAPS,
    "SortedMap": _OF_MAPS,
    "Value": _COMPUTE % ("", "", "replace(value, old == null ? 0 : old.revision(), rest)"),
    "WorkQueue": """\
/**
 * Takes one task after another, until an interrupt or an error ends that with an exception. It outlasts lost
 * sessions. A task is completed when the worker returns. If the worker throws, that is logged, and the task
 * is tried again after {@code retryIn}; an {@code Error} also ends this call. The options are those of
 * {@code take}.
 *
 * <p>The task of an interrupted worker returns to its queue, and uses no attempt. So a worker that
 * catches {@code InterruptedException} must restore the flag, or throw an exception with that cause.
 * Do not interrupt the worker from a task's {@code onLost}: one late task would end this call. Check
 * {@code isValid} instead.
 */
public void work(Duration retryIn, Consumer<Task<V>> worker, Option... options) {
    work(retryIn, worker, new CompletableFuture<>(), options);
}

/**
 * Like the other {@code work}, but returns once {@code stop} has ended in any way. The worker first finishes
 * the task that it has.
 */
public void work(Duration retryIn, Consumer<Task<V>> worker, CompletionStage<?> stop, Option... options) {
    new Working<>(() -> step().take(options), retryIn, worker).runUntil(stop);
}
""",
    "Task": """\
int valueHash() { return java.util.Arrays.hashCode(fields.one(Wire.TASK_VALUE, Codec.BYTES)); }
""",
    "Membership": """\
/**
 * Receives one message after another, and acknowledges each with the handler's reply, until an interrupt, an
 * error or the membership's end stops that with an exception. If a message does not fit the type, or a reply
 * cannot be sent, that is logged, and the message is acknowledged without a reply.
 *
 * <p>Any exception of the handler ends this call. Serve again or release the membership, or senders time out.
 */
public void serve(Function<V, V> handler) {
    java.util.function.BiConsumer<Message<?>, QuorateException> skip = (message, error) -> {
        Link.LOG.log(System.Logger.Level.WARNING, "message " + message.number() + " gets no reply", error);
        acknowledge(message.number());
    };
    while (true) {
        Message<V> message;
        try {
            message = receive();
        } catch (UnreadableException error) {
            if (!(error.partial() instanceof Message<?> unread)) throw error;
            skip.accept(unread, error);
            continue;
        }
        V reply = handler.apply(message.value());
        try {
            acknowledge(message.number(), Option.reply(reply));
        } catch (QuorateException error) {
            if (error.retry() != Retry.NEVER || !isValid()) throw error;
            skip.accept(message, error);
        }
    }
}
""",
}
"""Handwritten Java methods, by service. Most take a function as an argument, which gRPC cannot transmit."""


def files(schema: Schema) -> dict[Path, str]:
    found = {}
    for name, text in _Writer(schema).classes():
        imports = "".join(
            f"import {one};\n" for one in IMPORTS if re.search(rf"\b{one.split('.')[-1]}\b", text)
        )
        found[FOLDER / f"{name}.java"] = _join((HEAD, imports, text), "\n")
    return found


def _join(parts: Iterable[str], between: str = ", ") -> str:
    return between.join(filter(None, parts))


def _name(name: str) -> str:
    return RESERVED.get(name) or name[0] + camel(name)[1:]


def _find_request_kind(service: Service, method: Method) -> str:
    """Returns the request kind with which the Python method is marked. If a service's opener is inherited,
    its class is found by removing the parent's name from the front of the service's name."""
    kind = getattr(quorate, service.name, None) or getattr(
        quorate, service.name.removeprefix(service.parent), None
    )
    return get_request_kind(getattr(kind, method.name, None))


def _exception(kind: str) -> str:
    return f"{kind.removesuffix('Error') or 'Quorate'}Exception"


def _angled(variables: str) -> str:
    return f"<{_join(variables)}>" if variables else ""


def _codecs(variables: str) -> list[str]:
    return [f"Codec<{one}> {one.lower()}" for one in variables]


def _block(head: str, *members: str) -> str:
    body = _join((one and one.rstrip("\n") + "\n" for one in members), "\n")
    return f"{head} {{\n{textwrap.indent(body, '    ')}}}\n"


class _Writer:
    def __init__(self, schema: Schema) -> None:
        self.schema: Final = schema
        self.messages: Final = schema.messages
        self.services: Final = {one.name: one for one in schema.services if one.target}
        self.dependencies: Final = Dependencies(schema)
        self.errors: Final = schema.errors | {"TimedOut": "Cancelled"}
        self.error_docs: Final = schema.error_docs | {"TimedOut": _TIMED_OUT}
        self.options: Final[dict[str, set[str]]] = {}
        """Maps each option's name to the Java types that it has in the methods generated so far."""

    def classes(self) -> Iterator[tuple[str, str]]:
        """Yields the name and source text of each Java class."""
        for name, service in self.services.items():
            yield self.class_name(name), self.service(service)
        for name, message in self.messages.items():
            if message.role in ("record", "union", "event"):
                yield name, self.record(message)
        for kind, parent in self.errors.items():
            name = _exception(kind)
            yield (
                name,
                self.doc(self.error_docs[kind])
                + _block(
                    f"public class {name} extends {_exception(parent)}",
                    "private static final long serialVersionUID = 1;",
                    "/** Makes one, as for a test. */\n"
                    + _block(
                        f"public {name}(String message, Retry retry)", f'this("{kind}", message, retry);'
                    ),
                    _block(
                        f"{name}(String kind, String message, Retry retry)", "super(kind, message, retry);"
                    ),
                ),
            )
        yield "Wire", self.wire()
        yield "Option", self.option_class()

    # --- Names and types ------------------------------------------------------------------------------

    def class_name(self, name: str) -> str:
        if name in self.services and self.services[name].parent == "Client":
            return f"Distributed{name}"
        return "Primitives" if name == "Client" else name

    def variables(self, name: str) -> str:
        used = self.dependencies.of(name)
        return "K" * ("key" in used) + "V" * ("value" in used)

    def type(self, name: str) -> str:
        if name in SCALARS:
            return SCALARS[name][0]
        if name in self.messages and self.messages[name].role == "pair":
            return f"Map.Entry<{_join(self.type(one.type) for one in self.messages[name].fields)}>"
        return self.class_name(name) + _angled(self.variables(name))

    def field_type(self, field: Field, *, is_argument: bool = False) -> str:
        one = self.type(field.type)
        return {
            "one": UNBOXED.get(one, one),
            "optional": one,
            "dict": one.replace("Map.Entry", "Map", 1),
            "list": f"Collection<? extends {one}>" if is_argument else f"List<{one}>",
        }[field.label]

    def codec(self, name: str) -> str:
        return (
            SCALARS[name][1] if name in SCALARS else f"Wire.of{name}({_join(self.variables(name).lower())})"
        )

    def read(self, field: Field) -> str:
        return f"in.{field.label}({field.number}, {self.codec(field.type)})"

    def doc(self, text: str, tags: Iterable[str] = ()) -> str:
        def code(found: re.Match[str]) -> str:
            word = re.sub(r"\b[a-z][a-z_]*\b", lambda it: _name(it[0]), found[1])
            return f"<code>{self.class_name(word)}</code>"

        def marked(part: str) -> str:
            part = html.escape(part, quote=False).replace("*/", "*&#47;").replace("@", "&#64;")
            part = re.sub(r"`+([^`]+)`+", code, part).replace("\\", "&#92;").replace("Fails with", "Throws")
            part = re.sub(r"\binfinity\b|\bInfinite\b", "<code>Quorate.FOREVER</code>", part)
            return re.sub(
                r"(?<=[\w,][ >])[A-Z]\w+",
                lambda it: _exception(it[0]) if it[0] in self.errors else it[0],
                part,
            )

        body = _join((marked(part.strip()) for part in text.split("\n\n")), "\n\n<p>")
        lines = commented(_join((body, *(f"@{marked(tag)}" for tag in tags)), "\n\n"), " * ", 102)
        return f"/**\n{lines} */\n" if lines else ""

    def signature(self, fields: list[Field], doc: str, *more: str) -> tuple[str, list[str]]:
        """Returns a method's Javadoc, and its required parameters."""
        required = [one for one in fields if one.label != "optional"]
        optional = [one for one in fields if one.label == "optional"]
        self.add_options(optional)
        names = _join((*(f"`{one.name}` ({self.type(one.type)})" for one in optional), *more)) or "none"
        tags = [
            *(f"param {_name(one.name)} {one.doc}" for one in required if one.doc),
            f"param options {names}",
        ]
        parameters = [f"{self.field_type(one, is_argument=True)} {_name(one.name)}" for one in required]
        return self.doc(doc, tags), parameters

    def add_options(self, optional: list[Field]) -> None:
        """Records the optional fields that need a factory method in the Java class ``Option``."""
        for one in optional:
            kind = "Object" if self.variables(one.type) else self.type(one.type)
            self.options.setdefault(_name(one.name), set()).add(UNBOXED.get(kind, kind))

    def argument(self, field: Field, splits: str = "", *, is_inherited: bool = False) -> str:
        codec = "Codec.NOTE" if field.name in rules.NOTES else self.codec(field.type)
        name, start = _name(field.name), f"{field.number}, {codec}"
        if field.since:
            return f'.optionSince({field.since}, {start}, "{name}")'
        if field.label == "optional" or is_inherited:
            return f'.option({start}, "{name}")'
        if field.label == "one":
            return f'.put({start}, {name}, "{name}")'
        ends = f".ends({name})" * (field.type == "held")
        members = name + ".entrySet()" * (field.label == "dict")
        return f"{ends}.{'split' if field.name == splits else 'putAll'}({start}, {members})"

    # --- Services -------------------------------------------------------------------------------------

    def service(self, service: Service) -> str:
        name, variables = self.class_name(service.name), self.variables(service.name)
        head = f"public {'final ' * (service.name != 'Client')}class {self.type(service.name)}"
        state = [f"private final {one};" for one in _codecs(variables)]
        setup = [f"this.{one} = {one};" for one in variables.lower()]
        members = [
            text for one in self.services.values() if one.parent == service.name for text in self.openers(one)
        ]
        if service.target == "HeldTarget":
            held, until, ticket, *own = self.messages[service.name].fields
            head, first = f"{head} extends Held", "Fields in"
            state.append("private final Fields fields;")
            lease = _join(map(self.read, (held, until, ticket)))
            setup = [f"super(in.session, {lease});", "fields = in;", *setup]
            # These getters decode lazily, so that a task with a bad value still reaches its worker.
            members += [
                self.doc(one.doc)
                + _block(
                    f"public {self.field_type(one)} {_name(one.name)}()",
                    f"return fields.decode(in -> {self.read(one)});",
                )
                for one in own
            ]
        else:
            first = "Request.Target target"
            state.append(f"final {first};")
            setup.append("this.target = target;")
        forms = [
            self.forms(service, one)
            for one in service.methods
            if one.request != "ClientServiceTransactRequest"
        ]
        members += [*(one[0] for one in forms), BY_HAND.get(service.name, "")]
        for at, view, getter, doc in (
            (1, "Async", "async", "The same calls, with futures for their results."),
            (2, "Steps", "step", "The same calls, as steps of a transaction. It refuses those that wait."),
        ):
            members += [
                self.doc(doc) + _block(f"public {view} {getter}()", f"return new {view}();"),
                self.doc(doc)
                + _block(f"public final class {view}", f"private {view}() {{}}", *(one[at] for one in forms)),
            ]
        make = _block(f"{name}({_join((first, *_codecs(variables)))})", "\n".join(setup))
        doc = "Opens primitives by name, without I/O." if service.name == "Client" else service.doc
        return self.doc(doc) + _block(head, "\n".join(state), make, *members)

    def openers(self, service: Service) -> Iterator[str]:
        inherited = {one.name for one in self.messages[self.services[service.parent].target].fields}
        fields = self.messages[service.target].fields[1:]
        doc, parameters = self.signature([one for one in fields if one.name not in inherited], service.doc)
        name, variables = _name(service.opener), self.variables(service.name)
        new = "".join(one for one in variables if one not in self.variables(service.parent))
        chain = "".join(f"\n    {self.argument(one, is_inherited=one.name in inherited)}" for one in fields)
        by_bytes = str(service.name in rules.BY_BYTES).lower()
        for token, getter in (("Class", ""), ("TypeReference", ".getType()"))[: 1 + ("V" in new)]:
            tokens = {
                "K": ("Class<K> keyType", "keyType, true"),
                "V": (f"{token}<V> valueType", f"valueType{getter}, {by_bytes}"),
            }
            listed = _join((*parameters, *(tokens[one][0] for one in new), "Option... options"))
            yield doc + _block(
                _join(("public", _angled(new), self.type(service.name), f"{name}({listed})"), " "),
                "".join(f"{_codecs(one)[0]} = target.link().values.codec({tokens[one][1]});\n" for one in new)
                + f'var opened = new Request(target, "{name}", null, options){chain};\n'
                + f"return new {self.type(service.name)}({_join(('opened.target()', *variables.lower()))});",
            )

    def request(self, service: Service, method: Method, result: str) -> str:
        fields = self.messages[method.request].fields[1:]
        is_read = rules.is_read(self.schema, service, method) or method.name == rules.PROBE
        plain = "READ" if is_read or method.name in rules.READING else "WRITE"
        mode = {"taking": "TAKE", "pulling": "PULL", "plain": plain}.get(method.kind, "READ")
        chain = [f'new Request(target, "{service.path(method)}", Request.Mode.{mode}, options)']
        chain += [self.argument(one, method.splits) for one in fields]
        turn = READ if is_read else _find_request_kind(service, method)
        if method.name == "compare_and_set":
            turn = WRITE  # `compares` overrides this for a value that has several encodings.
        if service.opener and method.kind in ("plain", "taking") and turn != ALONE:
            chain.append(f".turn(Order.Turn.{turn.upper()})")
        if method.name in rules.WAITING:
            chain.append(".waiting()")
        if f"{service.name}.{method.name}" in rules.REPEATABLE:
            chain.append(".harmless()")
        if method.name in NEIGHBOURS:
            chain.append(".ofAllKeys()")
        if grant := rules.find_grant(self.schema, method):
            chain.append(f".grants({self.number(grant.name, 'ticket')})")
        if rules.is_repeated(self.schema, service, method):
            ending = "ALWAYS_TRUE" if method.name in rules.RELEASING else "UNKNOWN_IF_FALSE"
            chain.append(f".repeats(Request.Repeat.{ending if method.name in rules.ENDING else 'PLAIN'})")
        if found := rules.comparison(self.schema, service, method):
            level = next(one for one in self.messages[found.reader.request].fields if one.name == "read")
            lists = str(found.reader.kind == "listing").lower()
            reader = f'new Comparison.Reader("{service.path(found.reader)}", {level.number}, {lists})'
            chain.append(f".compares(v, {found.within}, {found.key}, {found.value},\n        {reader})")
        if service.target == "HeldTarget":
            chain += [
                f".ends(List.of({service.name}.this))" * (method.name in rules.ENDING),
                ".limits(limit)" * (method.name == "extend"),
                ".receives()" * (method.name == "receive"),
                ".falseIfLost()" * (result == "Boolean"),
            ]
        return _join(chain, "\n    ")

    def number(self, message: str, field: str) -> int:
        return next(one.number for one in self.messages[message].fields if one.name == field)

    def result(self, method: Method) -> tuple[str, str]:
        """Returns the Java type of a method's result, and the expression that decodes it."""
        field = next(iter(self.messages[method.response].fields), None)
        if field is None:
            return "Void", "null"
        if field.label == "optional" and method.kind != "watching":
            return f"Optional<{self.type(field.type)}>", f"Optional.ofNullable({self.read(field)})"
        if field.label == "one":
            return self.type(field.type), f"in.sum({field.number})" if method.splits else self.read(field)
        return self.field_type(field), self.read(field)

    def forms(self, service: Service, method: Method) -> tuple[str, str, str]:
        """Returns three Java variants of a method: one blocks, one returns a future, and one returns a
        transaction step. Watches and listings have only the first."""
        fields = self.messages[method.request].fields[1:]
        doc, parameters = self.signature(fields, method.doc, "`timeout`")
        parameters.append("Option... options")
        result, read = self.result(method)
        request = self.request(service, method, result)

        def form(returns: str, body: str) -> str:
            head = f"public {returns} {_name(method.name)}({_join(parameters)})"
            return doc + _block(head, f"{'return ' * (returns != 'void')}{body};")

        if method.kind == "watching":
            asked = {one.name: one.number for one in fields}
            told = next(one.number for one in self.messages[method.response].fields if one.name == "position")
            starts = (asked[one] for one in ("position", "initial", "revision") if one in asked)
            numbers = _join(map(str, (told, asked["position"], *starts)))
            return form(f"Watch<{result}>", f"new Watch<>({request},\n    in -> {read}, {numbers})"), "", ""
        if method.kind in ("listing", "pulling"):
            kind, more = "Observing" if method.name == "observe" else "Cursor", ""
            if method.name in ("tail", "consume"):
                kind, more = "Following", f", {self.number(method.request, 'from')}"
            return form(f"Cursor<{result}>", f"new {kind}<>({request},\n    in -> {read}{more})"), "", ""
        step = f"step().{_name(method.name)}({_join(one.split()[-1] for one in parameters)})"
        step += ".bounded()" * (method.name in ("release", "resign"))
        return (
            form(UNBOXED.get(result, result), f"{step}.call()"),
            form(f"CompletableFuture<{result}>", f"{step}.start()"),
            form(f"Step<{result}>", f"{request}\n    .step(in -> {read})"),
        )

    # --- Messages -------------------------------------------------------------------------------------

    def record(self, message: Message) -> str:
        fields, own = message.fields, self.type(message.name)
        components = ",".join(f"\n    {self.field_type(one)} {_name(one.name)}" for one in fields)
        tags = [
            f"param {_name(one.name)} {one.doc}{' Null if absent.' * (one.label == 'optional')}"
            for one in fields
            if one.doc or one.label == "optional"
        ]
        factories = self.factories(message) if message.name in self.dependencies.sent else ()
        doc = self.doc(message.doc or f"The message `{message.name}`.", tags)
        return doc + _block(f"public record {own}({components}\n)", *self.older(message), *factories)

    def older(self, message: Message) -> Iterator[str]:
        """Yields the constructor that a record had before it gained its last component, if it is in
        ``ADDED_LAST``."""
        if message.name in ADDED_LAST:
            *fields, added = message.fields
            parameters = _join(f"{self.field_type(one)} {_name(one.name)}" for one in fields)
            values = _join([*(_name(one.name) for one in fields), ADDED_LAST[message.name]])
            doc = self.doc(f"Makes one without `{added.name}`.")
            yield doc + _block(f"public {message.name}({parameters})", f"this({values});")

    def factories(self, message: Message) -> Iterator[str]:
        fields, own = message.fields, self.type(message.name)
        static = _join(("public static", _angled(self.variables(message.name)), own), " ")
        if message.role == "union":
            for field in fields:
                value = "true" if field.type == "bool" else _name(field.name)
                made = f"new {own}({_join(value if one is field else 'null' for one in fields)});"
                yield self.doc(field.doc or f"One that is a `{field.name}`.") + (
                    f"public static final {own} {field.name.upper()} = {made}"
                    if field.type == "bool"
                    else _block(f"{static} {value}({self.type(field.type)} {value})", f"return {made}")
                )
        elif any(one.label == "optional" for one in fields):
            doc, parameters = self.signature(fields, "Makes one. The options give its other components.")
            values = _join(
                (
                    f'given.take("{_name(one.name)}", '
                    f"{'null' if self.variables(one.type) else self.codec(one.type)})"
                    if one.label == "optional"
                    else _name(one.name)
                    for one in fields
                ),
                ",\n    ",
            )
            yield doc + _block(
                f"{static} of({_join((*parameters, 'Option... options'))})",
                f'var given = new Options("{message.name}", options);\n'
                f"return given.allTaken(new {own}(\n    {values}));",
            )

    def message_codec(self, message: Message) -> str:
        own, variables = self.type(message.name), self.variables(message.name)
        is_pair = message.role == "pair"
        write, read = "null", f"new {own}({_join(('in', *variables.lower()))})"
        if message.role != "held":
            write = "(out, it) -> out"
            for one in message.fields:
                put = {"one": "put", "optional": "putPresent"}.get(one.label, "putAll")
                get = f"{_name('get_' * is_pair + one.name)}(){'.entrySet()' * (one.label == 'dict')}"
                write += f"\n        .{put}({one.number}, {self.codec(one.type)}, it.{get})"
            parts = ",".join(f"\n        {self.read(one)}" for one in message.fields)
            read = f"Codec.pair({parts})" if is_pair else f"new {own}({parts})"
        head = f"Codec<{own}> of{message.name}({_join(_codecs(variables))})"
        body = f"return Codec.message(\n    {write},\n    in -> {read});"
        return _block(_join(("static", _angled(variables), head), " "), body)

    def wire(self) -> str:
        target, steps, *options = self.messages["ClientServiceTransactRequest"].fields
        self.add_options(options)
        numbers = {
            "TARGET": target,
            "STEPS": steps,
            "RESULT": self.messages["ClientServiceTransactResponse"].fields[0],
            "CONSUME_FROM": self.messages["LogServiceConsumeRequest"].fields[2],
        }
        for prefix, name, wanted in (
            ("TASK", "Task", ("value",)),
            ("GRANT", "Grant", ("held", "until")),
            ("ENTRY", "LogEntry", ("index", "revision")),
            ("INFO", "LogInfo", ("first", "next")),
            ("INFO", "LogServiceInfoRequest", ("read",)),
        ):
            fields = self.messages[name].fields
            numbers |= {f"{prefix}_{one.name}".upper(): one for one in fields if one.name in wanted}
        log = self.services["Log"]
        info = log.path(next(one for one in log.methods if one.name == "info"))
        for name, message in self.messages.items():
            if message.role == "session" or name == "HeldTarget":
                prefix = re.sub(r"\B(?=[A-Z])", "_", name.removeprefix("SessionService"))
                numbers |= {f"{prefix}_{one.name}".upper(): one for one in message.fields}
        cases = "".join(
            f'    case "{one}" -> new {_exception(one)}(message, retry);\n' for one in self.errors
        )
        cases += "    default -> new QuorateException(kind, message, retry);\n"
        roles = ("record", "union", "event", "pair", "held")
        return self.doc("The numbers of the session's fields, and the codecs of other messages.") + _block(
            "final class Wire",
            "".join(f"static final int {key} = {one.number};\n" for key, one in numbers.items()),
            f'static final String LOG_INFO = "{info}";',
            _block(
                "static QuorateException error(String kind, String message, Retry retry)",
                f"return switch (kind) {{\n{cases}}};",
            ),
            _block(
                "static void putTransactOptions(Request request)",
                f"request{''.join(map(self.argument, options))};",
            ),
            *(self.message_codec(one) for one in self.messages.values() if one.role in roles),
        )

    def option_class(self) -> str:
        def factory(name: str, kind: str, doc: str) -> str:
            head = f"public static Option {name}({kind} {name})"
            return self.doc(doc) + _block(head, f'return new Option("{name}", {name});')

        doc = "An optional argument. Each method lists its own, and throws InvalidArgument for any other."
        return self.doc(doc) + _block(
            "public final class Option",
            "final String name;\nfinal Object value;",
            _block("private Option(String name, Object value)", "this.name = name;\nthis.value = value;"),
            factory("timeout", "Duration", "Gives the call up after this time, with TimedOut."),
            *(
                factory(name, kind, f"The argument `{name}`, which each method that has it describes.")
                for name, kinds in sorted(self.options.items())
                for kind in (["Object"] if "Object" in kinds else sorted(kinds))
            ),
        )
