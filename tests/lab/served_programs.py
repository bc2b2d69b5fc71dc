"""The servers and the clients of test_ml_serve.py, as texts for a project's folder."""

SHOP = """
    import asyncio, os, pathlib
    from fastapi import FastAPI, Request, Response, WebSocket
    from fastapi.responses import StreamingResponse

    app, version = FastAPI(), os.environ["VERSION"]
    assert version != "broken", "this version cannot start"

    @app.api_route("/", methods=["GET", "POST"])
    async def answer():
        await asyncio.sleep({"hangs": 3000, "slow": 1}.get(version, 0))
        return Response(version, 500 if version == "bad" else 200)

    @app.get("/long")
    async def long():
        await asyncio.sleep(75)
        return Response(version)

    @app.get("/events")
    def events():
        async def two():
            yield "data: first"
            await asyncio.sleep(20)
        return StreamingResponse(two(), media_type="text/event-stream")

    @app.get("/wait")
    async def wait(request: Request):
        while (await request.receive())["type"] != "http.disconnect":
            pass
        print("a caller has left", request.query_params["id"])

    @app.post("/upload")
    async def upload(request: Request):
        return sum([len(part) async for part in request.stream()])

    @app.get("/files")
    def files():
        return [pathlib.Path(path).read_text() for path in ("/data/words", "/shared/note")]

    @app.websocket("/socket")
    async def socket(socket: WebSocket):
        await socket.accept()
        await socket.send_text((await socket.receive_text()).upper())
"""
SOCKET_CLIENT = """
    import os, ssl, sys
    from websockets.sync.client import connect

    trust, key = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"]), os.environ["KEY"]
    with connect(sys.argv[1], ssl=trust, proxy=None, additional_headers={"Authorization": f"Bearer {key}"}) as socket:
        socket.send("hello")
        print(socket.recv())
"""
GRPC_SERVER = """
    from concurrent.futures import ThreadPoolExecutor
    import grpc

    methods = {
        "Upper": grpc.unary_unary_rpc_method_handler(lambda text, _: text.upper()),
        "Each": grpc.stream_stream_rpc_method_handler(lambda texts, _: (text.upper() for text in texts)),
        "Fail": grpc.unary_unary_rpc_method_handler(lambda text, _: 1 / 0),
    }
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("words", methods)])
    server.add_insecure_port("127.0.0.1:8000")
    server.start()
    server.wait_for_termination()
"""
GRPC_CLIENT = """
    import os, queue, sys
    import grpc

    trust = grpc.ssl_channel_credentials(open(os.environ["AWS_CA_BUNDLE"], "rb").read())
    channel = grpc.secure_channel(sys.argv[1], trust, [("grpc.enable_http_proxy", 0)])
    key = {"metadata": [("authorization", "Bearer " + os.environ["KEY"])], "timeout": 20}
    print(channel.unary_unary("/words/Upper")(b"a", **key).decode())
    asked = queue.Queue()
    answers = channel.stream_stream("/words/Each")(iter(asked.get, None), **key)
    for text in (b"b", b"c"):
        asked.put(text)
        print(next(answers).decode())
    asked.put(None)
    for method, options in (("Fail", key), ("Upper", {"timeout": 20})):
        try:
            channel.unary_unary(f"/words/{method}")(b"a", **options)
        except grpc.RpcError as error:
            print(error.code().name)
"""
PAGES = {
    "streamlit": """
        import streamlit as st
        st.write(st.text_input("word").upper())
    """,
    "gradio": """
        import gradio as gr
        gr.Interface(lambda word: word.upper(), gr.Textbox(label="word"), gr.Markdown(), live=True).launch()
    """,
}
PAGE_CLIENT = """
    import os, sys
    from playwright.sync_api import sync_playwright

    chromium, url = sys.argv[1:]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-proxy-server"])
        # The browser sends the password only when it is asked for one.
        login = {"username": "anybody", "password": os.environ["KEY"]}
        page = browser.new_context(http_credentials=login, ignore_https_errors=True).new_page()
        page.set_default_timeout(90_000)
        page.goto(url, wait_until="domcontentloaded")
        for word in ("apples", "pears", "plums"):
            page.get_by_label("word").fill(word)
            page.keyboard.press("Enter")
            page.get_by_text(word.upper(), exact=True).wait_for()
"""
LOAD = """
    -- A script for wrk, which writes how often each answer came.
    wrk.method, wrk.body, wrk.headers["Authorization"] = "POST", "{}", "Bearer " .. os.getenv("KEY")
    answers = {}
    local thread
    function setup(first) thread = first end
    function delay() return 100 end
    function response(status, _, body) answers[status .. " " .. body] = (answers[status .. " " .. body] or 0) + 1 end
    function done(summary)
      for answer, count in pairs(thread:get("answers")) do print("counted", count, answer) end
      for _, kind in ipairs({"connect", "read", "write", "timeout"}) do
        if summary.errors[kind] > 0 then print("counted", summary.errors[kind], kind) end
      end
    end
"""
